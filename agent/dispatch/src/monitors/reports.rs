//! The leader's responses about the failed requests that the callers of an instance report.

use super::leader::is_live;
use super::state::{Failure, Reporter, Suspect, Tally};
use crate::admission::accessor;
use crate::forward::RequestContext;
use crate::host::{Attempt, Host};
use crate::wan::ORIGIN;
use lictor_api::acl::Caller;
use lictor_api::call::{Call, Reply};
use lictor_api::http::acl::{FILTERED, denied};
use lictor_api::http::route::Permission;
use lictor_api::http::traffic::PROGRAM_REMEDY;
use lictor_api::http::wire::{WireTrouble, argument};
use lictor_api::http::{self, reports};
use lictor_base::date::rfc3339;
use lictor_catalog::acl::{Access, RecordingAuthorizer, Resource};
use lictor_catalog::health::Target;
use lictor_catalog::{Authorizer as _, Store};
use lictor_core::unserved::Unserved;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;

const LISTED_MAX: usize = 200;

pub(crate) fn respond<H: Host>(host: &H, request: &RequestContext<'_>, caller: &Caller) -> Attempt<Reply> {
    let view = host.view();
    if !view.leading {
        return Attempt::Unserved(Unserved::NoLeader);
    }

    let state = host.state();
    let tally = || {
        let mut tally = state.monitoring().tally();
        tally.set_epoch(view.epoch);
        tally
    };
    if request.route.only_reads() {
        return Attempt::Done(list(host, &view.store, tally(), request.call, caller));
    }

    let record = || {
        let report = reports::parse(request.call)?;
        let permitted = caller.may.ask(Access::Read, Resource::Service, &report.service);
        permitted.map_err(|right| denied(caller, &right, Permission::Filtered))?;
        let node = request.call.agent.as_ref().map_or_else(|| host.facts().node_name.folded(), |agent| agent.folded());
        if request.call.params.has(ORIGIN) {
            return Err(Reply::text(400, "A report must come from an agent in the datacenter of its service"));
        }
        if !is_live(&host.local(), &view.store, &node) {
            return Err(Reply::text(500, "The leader does not list this agent as alive, so its report is not counted"));
        }
        let reporter = Reporter { node, token: accessor(&caller.who), permissions: &caller.may };
        let mut tally = tally();
        let was_idle = tally.callers.is_empty();
        let result = tally.callers.receive(&view.store, &reporter, &report, host.now());
        if was_idle && !tally.callers.is_empty() {
            tally.work.notify_waiters();
        }
        result.map_err(|error| Reply::text(429, error.to_string()))
    };
    Attempt::Done(record().err().unwrap_or_else(|| Reply::empty(200)))
}

fn list<H: Host>(host: &H, store: &Store, tally: MutexGuard<'_, Tally>, call: &Call, caller: &Caller) -> Reply {
    let permissions = RecordingAuthorizer::new(&caller.may);
    let mut troubles = failing_instances(store, &tally, call, caller, &permissions, host);
    drop(tally);
    if call.params.has("calls") {
        // The trouble of an instance explains the failing calls of its service.
        let explained = BTreeSet::from_iter(troubles.iter().map(|trouble| trouble.service.to_lowercase()));
        let mut warnings = super::traffic::warnings(host, caller, &permissions);
        warnings.retain(|warning| {
            warning.condition != WireTrouble::CALLS_FAILING || !explained.contains(&warning.service.to_lowercase())
        });
        troubles.extend(warnings);
    }

    let reply = Reply::json(http::wire::shown(&troubles, http::pretty(host.facts(), call)));
    if permissions.left_out() && caller.hears_of_filters() { reply.with(FILTERED, "true") } else { reply }
}

fn failing_instances<H: Host>(
    store: &Store,
    tally: &Tally,
    call: &Call,
    caller: &Caller,
    permissions: &RecordingAuthorizer<'_>,
    host: &H,
) -> Vec<WireTrouble> {
    let now = host.now();
    let zero_ms = now.unix_ms_at_zero(host.unix_ms());
    let selected: Option<BTreeSet<_>> = call
        .params
        .get("service")
        .map(|name| store.endpoints_of(name).map(|instance| instance.name.folded()).collect());
    let is_selected = |target: &Target| {
        let check = target.check();
        // Without `?service`, omit instances that callers have removed: the catalog's troubles already list them.
        selected
            .as_ref()
            .map_or_else(|| target.status().is_none(), |names| names.contains(&check.service_name.folded()))
            && permissions.service_read(&check.service_name)
            && permissions.node_read(&check.node)
    };

    let mut sizes = BTreeMap::new();
    let mut trouble = |target: &Target, description: String| {
        let check = target.check();
        let instance = store.instance_behind(store.service(&check.node, &check.service_id)?);
        if !permissions.service_read(&instance.owner()) {
            return None;
        }
        let name = instance.name.folded();
        let size = *sizes.entry(name.clone()).or_insert_with(|| {
            let peers = store.endpoints_of(&name).filter(|peer| peer.name.folded() == name);
            peers.filter(|peer| caller.may.node_read(&peer.node)).count()
        });
        Some(WireTrouble::of_callers(store.node(&check.node)?, instance, size, &description))
    };

    let mut failures = tally.callers.failures(is_selected, now);
    let listed = failures.by_ref().take(LISTED_MAX);
    let mut troubles = Vec::from_iter(listed.filter_map(|Failure { target, description, suspect, since }| {
        let since = since.map(|since| rfc3339(since.unix_ms(zero_ms))).unwrap_or_default();
        trouble(target, description).map(|trouble| with_remedy(WireTrouble { since, ..trouble }, suspect))
    }));
    troubles.sort_by(|trouble, other| (&trouble.service, &trouble.instances).cmp(&(&other.service, &other.instances)));

    if failures.next().is_some() {
        let output = format!("More than {LISTED_MAX} instances fail for their callers.");
        let remedy = "Run `lictor check votes`.";
        troubles.push(WireTrouble::of_visibility("more-reports", "Reports incomplete", output, remedy));
    }
    troubles
}

/// Replaces the default remedy, which takes the instance out, unless the instance itself is the suspect. Without other
/// instances that serve its callers, that remedy could empty a subset.
fn with_remedy(trouble: WireTrouble, suspect: Suspect) -> WireTrouble {
    let remedy = match suspect {
        Suspect::Instance => return trouble,
        Suspect::Program => PROGRAM_REMEDY.to_owned(),
        Suspect::Unknown => format!(
            "The fault may lie in its version, in the network, or in a service that it calls. `lictor traffic -from={}` \
             shows whether its own calls fail, and `lictor check votes` what each caller sees.",
            argument(&trouble.service)
        ),
    };
    WireTrouble { remedy, ..trouble }
}
