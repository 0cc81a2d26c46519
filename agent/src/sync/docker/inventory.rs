//! What is known of the engine's containers, and which of them to inspect.
//!
//! Container lists and events only schedule inspections. A container counts as removed only when inspecting it says so.
//! A list that is partial, or older than an event, therefore removes nothing.

use super::checks::Health;
use super::instances::Container;
use super::objects::{Event, Summary, is_container_id, signal_number};
use lictor_base::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const CONTAINERS_MAX: usize = 10_000;
/// The delay of a second inspection after each event, since Podman sends some events before it has stored the change.
const REPEAT_DELAY: Duration = Duration::from_millis(300);
/// How many of the least recently inspected containers are inspected after each list, since lists miss some changes.
const ROUTINE_INSPECTIONS_MAX: usize = 8;
/// The due time of an inspection caused by an event. It is the earliest possible, to precede routine inspections.
const URGENT: Instant = Instant(0);

#[derive(Debug, Default, PartialEq)]
pub(super) enum Presence {
    /// No inspection has succeeded yet, or none since a failure.
    #[default]
    Unknown,
    Present(Box<Container>),
    Removed,
}

#[derive(Default)]
struct Entry {
    presence: Presence,
    summary: Option<Summary>,
    due: Option<Instant>,
    /// Whether an inspection is running. Only one runs at a time, so that an old response never replaces a newer one.
    is_inspecting: bool,
    inspected_at: Instant,
    /// Why the last inspection has failed.
    failure: Option<String>,
    /// Whether a request to the engine has failed since the last successful inspection, so `presence` may be outdated.
    is_stale: bool,
    /// Whether any inspection has found the container.
    was_present: bool,
    /// Whether the agent has an instance of this container.
    is_registered: bool,
    /// Until when the container counts as stopping. Docker reports a stop in progress only by a `kill` event.
    stopping_until: Option<Instant>,
}

/// The known containers of the engine and their scheduled inspections, by container ID.
#[derive(Default)]
pub(super) struct Inventory(BTreeMap<String, Entry>);

impl Inventory {
    pub(super) fn get(&self, id: &str) -> &Presence {
        self.0.get(id).map_or(&Presence::Unknown, Entry::presence)
    }

    pub(super) fn containers(&self) -> impl Iterator<Item = (&str, &Container)> {
        self.0.iter().filter_map(|(id, entry)| match entry.presence() {
            Presence::Present(container) => Some((id.as_str(), &**container)),
            Presence::Unknown | Presence::Removed => None,
        })
    }

    pub(super) fn problems(&self) -> Vec<String> {
        let failures =
            self.0.iter().filter_map(|(id, entry)| Some(format!("container {id:.12}: {}", entry.failure.as_ref()?)));
        let mut problems: Vec<_> = failures.collect();
        if self.0.len() >= CONTAINERS_MAX {
            problems.push(format!("the engine has {CONTAINERS_MAX} containers; further ones are not registered"));
        }
        problems
    }

    /// Adds a container and schedules its inspection, unless it is already known.
    pub(super) fn track(&mut self, now: Instant, id: &str) {
        if !self.0.contains_key(id) && is_container_id(id) && self.0.len() < CONTAINERS_MAX {
            self.0.insert(id.to_owned(), Entry { due: Some(now), ..Entry::default() });
        }
    }

    /// Records which containers have instances at the agent, and tracks them. Some may belong to other engines.
    pub(super) fn set_registered(&mut self, now: Instant, ids: BTreeSet<&str>) {
        ids.iter().for_each(|id| self.track(now, id));
        for (id, entry) in &mut self.0 {
            entry.is_registered = ids.contains(id.as_str());
        }
    }

    pub(super) fn was_present(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|entry| entry.was_present)
    }

    /// Schedules an inspection of every container that may still exist. Called when events may have been missed.
    pub(super) fn inspect_all(&mut self, now: Instant) {
        for entry in self.0.values_mut().filter(|entry| !entry.is_absent()) {
            entry.due.get_or_insert(now);
        }
    }

    /// Marks each container as unknown until its next inspection. Called after a request to the engine has failed.
    pub(super) fn invalidate(&mut self) {
        self.0.values_mut().for_each(|entry| entry.is_stale = true);
    }

    /// Applies the list of running containers: schedules inspections of new and changed ones, and forgets ended ones.
    pub(super) fn apply_list(&mut self, now: Instant, list: Vec<Summary>) {
        let mut summaries = BTreeMap::new();
        for summary in list {
            self.track(now, &summary.id);
            summaries.insert(summary.id.clone(), summary);
        }

        self.0.retain(|id, entry| summaries.contains_key(id) || !entry.has_ended());
        for (id, entry) in &mut self.0 {
            let summary = summaries.remove(id);
            let has_changed = summary.is_none() || summary != entry.summary;
            entry.summary = summary;
            if entry.is_absent() {
                entry.is_stale = false;
            } else if has_changed || entry.is_stale || entry.stopping_until.is_some() {
                entry.due.get_or_insert(now);
            }
        }

        let mut entries: Vec<_> = self.0.values_mut().filter(|entry| !entry.is_absent()).collect();
        entries.sort_by_key(|entry| entry.inspected_at);
        for entry in entries.into_iter().take(ROUTINE_INSPECTIONS_MAX) {
            entry.due.get_or_insert(now);
        }
    }

    /// Applies a container event. Returns whether it has scheduled an inspection.
    pub(super) fn apply_event(&mut self, now: Instant, event: &Event) -> bool {
        // Ignore `exec` events: each run of a HEALTHCHECK causes three.
        if event.action.starts_with("exec") {
            return false;
        }

        self.track(now, &event.actor.id);
        let Some(entry) = self.0.get_mut(&event.actor.id) else { return false };
        entry.due = Some(URGENT);

        if event.action == "start" {
            entry.stopping_until = None;
        } else if event.action == "kill"
            && let Presence::Present(container) = &mut entry.presence
            && signal_number(&event.actor.attributes.signal) == container.stop_signal
        {
            entry.stopping_until = Some(now + container.stop_timeout);
            // Set the health now: while Docker shuts down, it sends this event but responds to no inspection.
            if container.health != Health::Stopped {
                container.health = Health::Stopping;
            }
        }
        true
    }

    /// The due time and the container ID of the next inspection.
    pub(super) fn next_inspection(&self) -> Option<(Instant, &str)> {
        let idle = self.0.iter().filter(|(_, entry)| !entry.is_inspecting);
        idle.filter_map(|(id, entry)| Some((entry.due?, id.as_str()))).min()
    }

    /// Returns the ID of a container that is due for inspection. Pass the result to [`Self::finish_inspection`].
    pub(super) fn start_inspection(&mut self, now: Instant) -> Option<String> {
        let (due, id) = self.next_inspection().filter(|(due, _)| *due <= now)?;
        let id = id.to_owned();
        let entry = self.0.get_mut(&id)?;
        entry.due = if due == URGENT { Some(now + REPEAT_DELAY) } else { None };
        entry.is_inspecting = true;
        Some(id)
    }

    /// Records the result of an inspection. Returns whether the container has changed.
    pub(super) fn finish_inspection(
        &mut self,
        now: Instant,
        id: &str,
        result: Result<Presence, impl ToString>,
    ) -> bool {
        let Some(entry) = self.0.get_mut(id) else { return false };
        entry.is_inspecting = false;
        entry.inspected_at = now;
        entry.failure = result.as_ref().err().map(ToString::to_string);
        let was_stale = std::mem::replace(&mut entry.is_stale, result.is_err());
        let Ok(mut presence) = result else { return false };
        entry.stopping_until.take_if(|until| *until <= now);
        if let Presence::Present(container) = &mut presence {
            entry.was_present = true;
            entry.correct_health(container);
        }
        let has_changed = was_stale || presence != entry.presence;
        entry.presence = presence;
        has_changed
    }
}

impl Entry {
    fn presence(&self) -> &Presence {
        match &self.presence {
            Presence::Present(container) if container.health == Health::Stopping => &self.presence,
            _ if self.is_stale => &Presence::Unknown,
            presence => presence,
        }
    }

    /// Corrects the health of a newly inspected container, using earlier events and the previous inspection.
    fn correct_health(&mut self, container: &mut Container) {
        let before = match &self.presence {
            Presence::Present(before) if before.started_at == container.started_at => Some(before.health),
            _ => None,
        };
        if container.health == Health::Stopped || before.is_none() {
            self.stopping_until = None;
        } else if self.stopping_until.is_some() {
            container.health = Health::Stopping;
        } else if container.health == Health::Starting && before == Some(Health::Running) {
            // After its own restart, a newer Docker shows a healthy container as starting until the next health check.
            container.health = Health::Running;
        }
    }

    /// Whether the container was removed and is not listed, so that inspecting it again is pointless.
    fn is_absent(&self) -> bool {
        self.presence == Presence::Removed && self.summary.is_none()
    }

    /// Whether the entry can be dropped: the container is stopped or gone, has no instances, and awaits no inspection.
    fn has_ended(&self) -> bool {
        let is_gone = match &self.presence {
            Presence::Unknown => false,
            Presence::Present(container) => container.health == Health::Stopped,
            Presence::Removed => true,
        };
        is_gone && !self.is_registered && self.due.is_none() && !self.is_inspecting
    }
}
