//! What is known of the engine's containers, and which of them to inspect.
//!
//! Lists and events only schedule inspections. A container is gone once its own inspection says so, and therefore a list
//! that is partial, or older than an event, removes nothing.

use super::checks::Health;
use super::instances::Container;
use super::objects::{Event, Summary, is_container_id, signal_number};
use lictor_base::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const CONTAINERS_MAX: usize = 10_000;
/// Podman sends some events before it has stored their change, so each causes a second inspection after this time.
const REPEAT_DELAY: Duration = Duration::from_millis(300);
/// How many containers are inspected in turn after each list, which does not show every change.
const ROTATION: usize = 8;
/// Earlier than any other time, so that an event does not wait for routine inspections.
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
    /// One inspection at a time, so that an old response never replaces a newer one.
    is_inspecting: bool,
    inspected_at: Instant,
    /// Why the last inspection has failed.
    failure: Option<String>,
    /// The engine has failed since the last inspection.
    is_stale: bool,
    /// Whether the engine has ever shown it.
    was_present: bool,
    /// Whether the agent has one of its instances.
    is_registered: bool,
    /// Docker shows only by an event that a container is stopping.
    stopping_until: Option<Instant>,
}

/// The containers by their ID.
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

    /// Schedules the inspection of a container, unless it is known.
    pub(super) fn track(&mut self, now: Instant, id: &str) {
        if !self.0.contains_key(id) && is_container_id(id) && self.0.len() < CONTAINERS_MAX {
            self.0.insert(id.to_owned(), Entry { due: Some(now), ..Entry::default() });
        }
    }

    /// Takes the containers that the agent's instances name. They may be of other engines.
    pub(super) fn set_registered(&mut self, now: Instant, ids: BTreeSet<&str>) {
        ids.iter().for_each(|id| self.track(now, id));
        for (id, entry) in &mut self.0 {
            entry.is_registered = ids.contains(id.as_str());
        }
    }

    pub(super) fn was_present(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|entry| entry.was_present)
    }

    /// For the time after events may have been missed.
    pub(super) fn inspect_all(&mut self, now: Instant) {
        for entry in self.0.values_mut().filter(|entry| !entry.is_absent()) {
            entry.due.get_or_insert(now);
        }
    }

    /// After the engine has failed: each container is unknown until its next inspection.
    pub(super) fn invalidate(&mut self) {
        self.0.values_mut().for_each(|entry| entry.is_stale = true);
    }

    /// Takes the list of running containers.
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
        for entry in entries.into_iter().take(ROTATION) {
            entry.due.get_or_insert(now);
        }
    }

    /// Returns whether it has scheduled an inspection.
    pub(super) fn apply_event(&mut self, now: Instant, event: &Event) -> bool {
        // Each run of a HEALTHCHECK causes three of these.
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
            // A Docker that shuts down still sends this event, but answers no inspection.
            if container.health != Health::Stopped {
                container.health = Health::Stopping;
            }
        }
        true
    }

    /// The time and the container of the next inspection.
    pub(super) fn next_inspection(&self) -> Option<(Instant, &str)> {
        let idle = self.0.iter().filter(|(_, entry)| !entry.is_inspecting);
        idle.filter_map(|(id, entry)| Some((entry.due?, id.as_str()))).min()
    }

    /// Returns a container that is due. Its result must be passed to [`Self::finish_inspection`].
    pub(super) fn start_inspection(&mut self, now: Instant) -> Option<String> {
        let (due, id) = self.next_inspection().filter(|(due, _)| *due <= now)?;
        let id = id.to_owned();
        let entry = self.0.get_mut(&id)?;
        entry.due = if due == URGENT { Some(now + REPEAT_DELAY) } else { None };
        entry.is_inspecting = true;
        Some(id)
    }

    /// Returns whether the container has changed.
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

    /// Adds what a single inspection does not show.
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

    /// Whether no further inspection can find it.
    fn is_absent(&self) -> bool {
        self.presence == Presence::Removed && self.summary.is_none()
    }

    /// Whether it can be dropped.
    fn has_ended(&self) -> bool {
        let is_gone = match &self.presence {
            Presence::Unknown => false,
            Presence::Present(container) => container.health == Health::Stopped,
            Presence::Removed => true,
        };
        is_gone && !self.is_registered && self.due.is_none() && !self.is_inspecting
    }
}
