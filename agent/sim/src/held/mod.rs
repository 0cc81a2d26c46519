//! The third phase of a simulation run: one fault is held in the recovered cluster while checks change, and is then
//! repaired. Its surveys are checked by `invariant/honesty.rs`.

pub(super) mod fault;
pub(super) mod survey;

use self::fault::HELD_FAULTS;
use self::survey::Survey;
use super::invariant::{self, honesty};
use super::{OpKind, SECOND, Simulation, World, revocation};
use lictor_api::call::Method;
use lictor_base::rng::Rng;
use lictor_catalog::Status;
use serde_json::json;

/// How long DNS may be wrong without a reported trouble, in ns. Detection takes up to 35 s (without gossip).
const BOUND: u64 = 40 * SECOND;
/// The checks change within this time after the fault has begun, before or after the agents notice it.
const CHANGE_DELAY_MAX: u64 = 5 * SECOND;
/// How long `/v1/health/troubles` may list a problem after its cause has ended, in ns. A refused join stays for 75 s.
const CLEARING_MAX: u64 = 90 * SECOND;
const SURVEY_INTERVAL: u64 = 3 * SECOND;
/// A service whose only instance is on the faulty node.
const SINGLE_SERVICE: &str = "single";
/// A second service on the faulty node alone. Its instance always passes, and its proxy has a check of its own.
const PROXIED_SERVICE: &str = "proxied";

/// The names of all kinds of held faults.
pub fn names() -> impl Iterator<Item = &'static str> {
    HELD_FAULTS.iter().map(|fault| fault.name)
}

impl Simulation {
    /// The fault that was held under a stable leader, and the number of wrong DNS results that it caused.
    pub fn disagreements(&self) -> Option<(&'static str, usize)> {
        self.surveys.iter().find_map(|survey| Some((survey.fault?, survey.disagreements().len())))
    }

    pub(super) fn run_held_fault(&mut self) {
        // Skip this phase if the cluster has not recovered: it could repair what other invariants should report.
        if !invariant::has_recovered(self) {
            return;
        }
        self.end_blocking_reads();
        let mut rng = Rng::new(self.seed ^ 0x4e1d_fa17);
        let (fault, node) = fault::choose(self, &mut rng);
        self.world.register_instances(node, self.seed.is_multiple_of(2));
        if !self.await_clearing() {
            return;
        }

        let leadership = self.world.leadership();
        self.note(format!("the fault {} is held at node {node}", fault.name));
        (fault.inject)(self, node, &mut rng);
        self.world.run(rng.below(CHANGE_DELAY_MAX));
        self.world.invert_checks();
        self.world.run(BOUND);
        let survey = Survey::take(&mut self.world, Some(fault.name));
        if self.world.leadership() == leadership {
            self.surveys.push(survey);
        } else {
            self.note("the leader has changed, so the troubles are not judged".to_owned());
        }

        self.note("the held fault is repaired".to_owned());
        fault::repair(self, node);
        self.await_clearing();
    }

    /// Cancels the pending blocking reads, which the next fault would delay beyond their deadlines.
    fn end_blocking_reads(&mut self) {
        for op in 0..self.world.history.len() {
            if matches!(self.world.history[op].kind, OpKind::Wait { .. }) {
                self.world.give_up(op);
            }
        }
    }

    /// Runs until the cluster has converged and reports only problems that the workload causes. False on a timeout.
    fn await_clearing(&mut self) -> bool {
        let end = self.world.now + CLEARING_MAX;
        loop {
            self.world.run(SURVEY_INTERVAL);
            if !self.await_convergence(end.saturating_sub(self.world.now)) {
                return false;
            }
            let survey = Survey::take(&mut self.world, None);
            let is_clear = honesty::check_survey(&survey).is_ok();
            if is_clear || self.world.now >= end {
                self.surveys.push(survey);
                return self.await_convergence(CLEARING_MAX) && is_clear;
            }
        }
    }
}

impl World {
    /// The leader and its epoch.
    pub(super) fn leadership(&self) -> Option<(usize, u64)> {
        let leader = self.leader()?;
        Some((leader, self.process(leader)?.view.epoch))
    }

    /// Gives a node one instance that will fail, one that will recover, and one whose proxy will fail.
    fn register_instances(&mut self, node: usize, has_proxies: bool) {
        let proxy = |id: &str| {
            let checks = json!([{"Name": "alias", "AliasService": id}, {"TTL": "1h", "Status": "passing"}]);
            json!({"SidecarService": {"Checks": checks}})
        };
        let definition = json!({"Name": PROXIED_SERVICE, "Port": 80, "Connect": proxy(PROXIED_SERVICE)});
        self.answer(node, Method::Put, "/v1/agent/service/register", &definition.to_string(), 5 * SECOND);

        let web = format!("web-{node}");
        for (name, id, status) in [(SINGLE_SERVICE, SINGLE_SERVICE, "passing"), ("web", &web, "critical")] {
            let connect = has_proxies.then(|| proxy(id));
            let definition = json!({"Name": name, "ID": id, "Port": 80, "Check": {"TTL": "1h"}, "Connect": connect});
            let update = json!({"Status": status});
            self.answer(node, Method::Put, "/v1/agent/service/register", &definition.to_string(), 5 * SECOND);
            self.call(node, Method::Put, &format!("/v1/agent/check/update/service:{id}"), &update.to_string());
        }
    }

    /// At every agent that responds, failing checks recover and the others fail. The instances of deploys are left
    /// alone, since a node must keep one.
    fn invert_checks(&mut self) {
        for node in 0..self.nodes.len() {
            let Some(process) = self.process(node).filter(|_| self.is_awake(&self.nodes[node])) else { continue };
            let checks = process.local.checks.clone();
            let proxy = format!("{PROXIED_SERVICE}-sidecar-proxy:2");
            for service in [SINGLE_SERVICE, &proxy, &format!("web-{node}"), &format!("{}:1", revocation::SERVICE)] {
                let id = format!("service:{service}");
                let Some(check) = checks.get(id.as_str()) else { continue };
                let verb = if check.status == Status::Critical { "pass" } else { "fail" };
                self.call(node, Method::Put, &format!("/v1/agent/check/{verb}/{id}"), "");
            }
        }
    }
}
