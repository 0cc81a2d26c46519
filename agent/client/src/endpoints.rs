//! Requests that several clients send.

use crate::{Agent, ClientError, Request};
use lictor_bodies::acl::AclQuestion;
use lictor_bodies::check::CheckUpdate;
use lictor_catalog::Status;
use serde::Deserialize;

pub async fn knows_leader(agent: &impl Agent) -> bool {
    let response = agent.send(Request::get("/v1/status/leader")).await;
    response.and_then(|response| response.success()?.json::<String>()).is_ok_and(|leader| !leader.is_empty())
}

/// Asks the agent whether the token has `access` to each resource, given as a pair of kind and name.
pub async fn authorize(agent: &impl Agent, access: &str, resources: &[(&str, &str)]) -> Result<Vec<bool>, ClientError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Decision {
        allow: bool,
    }
    let permissions = resources.iter().map(|&(kind, name)| AclQuestion {
        resource: kind.to_owned(),
        segment: name.to_owned(),
        access: access.to_owned(),
    });
    let response = agent.send(Request::post("/v1/internal/acl/authorize").json(&Vec::from_iter(permissions))).await?;
    // ACLs are disabled.
    if response.status == 401 {
        return Ok(vec![true; resources.len()]);
    }
    Ok(response.success()?.json::<Vec<Decision>>()?.iter().map(|decision| decision.allow).collect())
}

/// Sets the status of a TTL check.
pub fn check_update(id: &str, status: Status, output: &str) -> Request {
    let update = CheckUpdate { status: status.as_str().to_owned(), output: output.to_owned() };
    Request::put("/v1/agent/check/update/").name(id).json(&update)
}
