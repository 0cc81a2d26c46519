//! What lictor has created a token for. Tokens of existing releases record that only in their description.

use lictor_catalog::model::Token;

/// The description of an enrolled agent's token, before its quoted node name.
pub const AGENT_TOKEN: &str = "Auto Config Token for Node";
/// The description of an enrolled agent's DNS token, before its quoted node name.
pub const DNS_TOKEN: &str = "Auto Config DNS Token for Node";
/// The description of the token for an enrolled agent's services, before its quoted node name.
pub(crate) const SERVICE_TOKEN: &str = "Auto Config Service Token for Node";
/// The description that `lictor secure` gives a replication token, before the name of the secondary datacenter.
pub const REPLICATION_TOKEN: &str = "Replication to datacenter ";

/// The use of a token that enrolment or `lictor secure` has created.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenPurpose<'a> {
    Agent,
    Dns,
    Service,
    Replication { secondary: &'a str },
}

impl<'a> TokenPurpose<'a> {
    pub(crate) fn of(token: &'a Token) -> Option<Self> {
        if let Some(secondary) = token.description.strip_prefix(REPLICATION_TOKEN) {
            return Some(Self::Replication { secondary });
        }
        let of_enrolment = [(AGENT_TOKEN, Self::Agent), (DNS_TOKEN, Self::Dns), (SERVICE_TOKEN, Self::Service)];
        of_enrolment.into_iter().find_map(|(prefix, purpose)| token.description.starts_with(prefix).then_some(purpose))
    }
}
