//! `/v1/agent/token/<name>`: replaces one of the agent's own tokens.

use super::require_enabled;
use crate::call::{AgentAction, Call, Plan, Reply};
use crate::http::{Context, parse_body};
use lictor_bodies::acl::AgentTokenGiven;
use lictor_catalog::model::Secret;
use lictor_config::AgentToken;

/// Deprecated names that are still accepted.
const LEGACY_NAMES: [(&str, AgentToken); 5] = [
    ("acl_agent_master_token", AgentToken::Recovery),
    ("acl_agent_token", AgentToken::Agent),
    ("acl_replication_token", AgentToken::Replication),
    ("acl_token", AgentToken::Default),
    ("agent_master", AgentToken::Recovery),
];

pub(crate) fn set(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let secret = Secret::from(parse_body::<AgentTokenGiven>(call)?.token);
    let current = AgentToken::ALL.into_iter().map(|(which, name)| (name, which));
    let found = current.chain(LEGACY_NAMES).find(|(known, _)| *known == name);
    let (_, which) = found.ok_or_else(|| Reply::text(404, format!("Token {name:?} is unknown")))?;
    Ok(Plan::Act(AgentAction::SetToken { which, secret }))
}
