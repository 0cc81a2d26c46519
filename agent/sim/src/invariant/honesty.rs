//! `/v1/health/troubles` reports every fault that makes DNS wrong, and nothing else.
//!
//! If DNS disagrees with an instance's checks or its machine's death after a lasting fault, a trouble at the leader or
//! at the answering agent names the instance, its node or that agent. Troubles that the workload causes do not count.
//! Without a fault, DNS is right, and only those remain. A service that is down is reported so, also if only its
//! proxies fail. No trouble is filed under the name of a proxy, or repeats that of its instance.

use crate::held::survey::{Agent, Disagreement, FailingInstance, Survey, Trouble};
use crate::{MS, Simulation};
use lictor_api::http::wire::WireTrouble;
use lictor_catalog::Status;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    sim.surveys.iter().try_for_each(|survey| {
        let fault = survey.fault.unwrap_or("none");
        check_survey(survey).map_err(|problem| format!("at {} ms (held fault: {fault}), {problem}", survey.at / MS))
    })
}

pub(crate) fn check_survey(survey: &Survey) -> Result<(), String> {
    match survey.fault {
        Some(_) => check_held(survey)?,
        None => check_faultless(survey)?,
    }
    check_down_services(survey)?;
    check_proxies(survey)
}

fn check_proxies(survey: &Survey) -> Result<(), String> {
    let is_proxy = |name: &String| name.ends_with("-sidecar-proxy");
    let mut troubles = troubles(leader(survey)?)?.iter();
    match troubles.find(|trouble| is_proxy(&trouble.service) || trouble.touches.iter().any(is_proxy)) {
        Some(trouble) => Err(format!("the leader takes a proxy for a service: {trouble:?}")),
        None => Ok(()),
    }
}

fn check_faultless(survey: &Survey) -> Result<(), String> {
    if let Some(disagreement) = survey.disagreements().first() {
        return Err(describe(disagreement));
    }
    for agent in &survey.agents {
        if let Some(trouble) = troubles(agent)?.iter().find(|trouble| !is_of_workload(survey, trouble)) {
            return Err(format!("{} reports {trouble:?}", agent.name));
        }
    }
    Ok(())
}

fn check_held(survey: &Survey) -> Result<(), String> {
    let at_leader = troubles(leader(survey)?)?;
    for disagreement in survey.disagreements() {
        let reported = at_leader.iter().chain(troubles(disagreement.agent)?);
        let of_fault = Vec::from_iter(reported.filter(|trouble| !is_of_workload(survey, trouble)));
        if !of_fault.iter().any(|trouble| names(trouble, &disagreement)) {
            return Err(format!("{}, which none of these troubles names: {of_fault:?}", describe(&disagreement)));
        }
    }
    Ok(())
}

fn check_down_services(survey: &Survey) -> Result<(), String> {
    let troubles = troubles(leader(survey)?)?;
    for service in &survey.down_services {
        if !troubles.iter().any(|trouble| trouble.service == *service && trouble.health == "down") {
            return Err(format!("{service} has no usable instance, and the leader reports only {troubles:?}"));
        }
    }
    Ok(())
}

fn leader(survey: &Survey) -> Result<&Agent, String> {
    survey.agents.iter().find(|agent| agent.is_leader).ok_or_else(|| "there is no leader".to_owned())
}

fn troubles(agent: &Agent) -> Result<&[Trouble], String> {
    agent.troubles.as_deref().ok_or_else(|| format!("{} does not list its troubles", agent.name))
}

fn names(trouble: &Trouble, Disagreement { agent, service, node, port, .. }: &Disagreement<'_>) -> bool {
    match trouble.kind.as_str() {
        WireTrouble::SERVICE => {
            let is_listed = trouble.instances.iter().any(|instance| instance.node == *node && instance.port == *port);
            trouble.service == *service && (is_listed || trouble.instances.is_empty())
        }
        // An agent that cannot verify the caller's token reports its own conditions without its name.
        WireTrouble::AGENT if trouble.node.is_empty() => true,
        WireTrouble::AGENT | WireTrouble::CLUSTER | WireTrouble::NODE | WireTrouble::SERVER => {
            [node, &agent.name].contains(&&trouble.node)
        }
        _ => false,
    }
}

/// Whether the true state of the instances and machines explains a trouble, so that it is not due to the fault.
fn is_of_workload(survey: &Survey, trouble: &Trouble) -> bool {
    let instances = || survey.instances_of(&trouble.service);
    let fails = |listed: &FailingInstance| {
        let mut same = instances().filter(|own| own.node == listed.node && own.port == listed.port);
        same.any(|own| if trouble.of_proxies { own.has_failed_proxy } else { own.status != Status::Passing })
    };
    match (trouble.kind.as_str(), trouble.condition.as_str()) {
        (WireTrouble::SERVICE, "") => trouble.instances.iter().all(fails),
        (WireTrouble::SERVICE, WireTrouble::MAINTENANCE | WireTrouble::SERVICE_DOWN) => {
            instances().all(|instance| instance.status == Status::Critical || instance.has_failed_proxy)
        }
        (WireTrouble::SERVICE, WireTrouble::NO_INSTANCES) => instances().next().is_none(),
        // A node that an earlier fault has removed or renamed stays in the catalog until it is reaped.
        (WireTrouble::NODE, "") => !survey.nodes.contains(&trouble.node),
        (_, "check-flapping") => true,
        (_, "too-few-servers") => survey.has_shrunk,
        _ => false,
    }
}

fn describe(Disagreement { agent, service, node, port, is_listed }: &Disagreement<'_>) -> String {
    let verb = if *is_listed { "lists" } else { "omits" };
    format!("DNS at {} wrongly {verb} {service} at {node}:{port}", agent.name)
}
