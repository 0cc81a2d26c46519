//! Stored invitations, and the machines that have enrolled with them. Both are local to their datacenter.

use crate::model::{Index, NodeName, Token, folded};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

/// Maximum number of enrolled machines of one invitation.
pub const MACHINES_MAX: usize = 10_000;
/// The number of base32 characters that follow the group in a machine's name.
const SUFFIX_LEN: usize = 16;

/// A SHA-256 digest.
pub type Digest = [u8; 32];

/// Who may use an invitation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Invitee {
    /// Any number of machines, whose names begin with this.
    Group(String),
    /// One machine.
    Node(NodeName),
}

impl Invitee {
    /// Maximum length of a group's name in bytes, so that each machine's name fits into one DNS label.
    pub const GROUP_MAX: usize = 63 - 1 - SUFFIX_LEN;

    pub const fn is_group(&self) -> bool {
        matches!(self, Self::Group(_))
    }

    /// The node name of the machine whose secret ID has this digest.
    pub fn name_of(&self, machine: &Digest) -> NodeName {
        const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
        match self {
            Self::Node(node) => node.clone(),
            Self::Group(group) => {
                let suffix = machine[..SUFFIX_LEN].iter().map(|byte| char::from(ALPHABET[usize::from(byte % 32)]));
                format!("{group}-{}", suffix.collect::<String>()).into()
            }
        }
    }

    /// Whether a machine that enrols as this invitee could have this node name.
    pub fn includes(&self, name: &str) -> bool {
        match self {
            Self::Node(node) => folded(node) == folded(name),
            Self::Group(group) => {
                name.rsplit_once('-').is_some_and(|(prefix, suffix)| prefix == group && suffix.len() == SUFFIX_LEN)
            }
        }
    }
}

/// Whether an invitation admits new machines, or why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InvitationStatus {
    Valid,
    Used,
    Expired,
    Revoked,
}

impl InvitationStatus {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Used => "used",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
        }
    }
}

/// A stored invitation. A used, expired or revoked one is kept while it has machines, so they can be revoked together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub(crate) id: Uuid,
    /// The digest of the invitation's secret. The secret itself is stored nowhere.
    pub(crate) digest: Digest,
    pub(crate) invitee: Invitee,
    services: Vec<String>,
    gives_gossip_key: bool,
    created_ms: u64,
    expires_ms: Option<u64>,
    pub(crate) status: InvitationStatus,
    pub(crate) create_index: Index,
}

impl Invitation {
    /// Creates an invitation without its ID and digest, which [`Self::set_credential`] adds. Times are Unix ms.
    pub const fn new(invitee: Invitee, services: Vec<String>, created_ms: u64, expires_ms: Option<u64>) -> Self {
        Self {
            id: Uuid::nil(),
            digest: [0; 32],
            invitee,
            services,
            gives_gossip_key: true,
            created_ms,
            expires_ms,
            status: InvitationStatus::Valid,
            create_index: Index(0),
        }
    }

    #[must_use]
    pub fn with_gossip_key(self, gives_gossip_key: bool) -> Self {
        Self { gives_gossip_key, ..self }
    }

    pub const fn set_credential(&mut self, id: Uuid, digest: Digest) {
        self.id = id;
        self.digest = digest;
    }

    pub const fn id(&self) -> Uuid {
        self.id
    }

    pub const fn invitee(&self) -> &Invitee {
        &self.invitee
    }

    /// The services that its machines may register.
    pub fn services(&self) -> &[String] {
        &self.services
    }

    pub const fn gives_gossip_key(&self) -> bool {
        self.gives_gossip_key
    }

    pub const fn created_ms(&self) -> u64 {
        self.created_ms
    }

    pub const fn expires_ms(&self) -> Option<u64> {
        self.expires_ms
    }

    /// Whether the invitation has expired by this Unix time in ms, but its stored status is still `Valid`.
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        self.status == InvitationStatus::Valid && self.expires_ms.is_some_and(|expiry| expiry <= now_ms)
    }

    pub fn status(&self, now_ms: u64) -> InvitationStatus {
        if self.is_overdue(now_ms) { InvitationStatus::Expired } else { self.status }
    }
}

/// A machine's agent, DNS and service tokens. `T` is a whole token, an accessor or a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineTokens<T> {
    pub(crate) agent: T,
    dns: Option<T>,
    service: Option<T>,
}

impl<T> MachineTokens<T> {
    pub const fn new(agent: T, dns: Option<T>, service: Option<T>) -> Self {
        Self { agent, dns, service }
    }

    pub const fn agent(&self) -> &T {
        &self.agent
    }

    pub const fn dns(&self) -> Option<&T> {
        self.dns.as_ref()
    }

    pub const fn service(&self) -> Option<&T> {
        self.service.as_ref()
    }

    /// All tokens, the agent token first.
    pub fn all(&self) -> impl Iterator<Item = &T> {
        std::iter::once(&self.agent).chain(&self.dns).chain(&self.service)
    }

    pub fn map<U>(&self, convert: impl Fn(&T) -> U) -> MachineTokens<U> {
        MachineTokens::new(convert(&self.agent), self.dns().map(&convert), self.service().map(&convert))
    }
}

/// A machine that has enrolled with a stored invitation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    pub(crate) name: NodeName,
    /// The digest of the secret ID in the machine's data directory.
    pub(crate) digest: Digest,
    pub(crate) invitation: Uuid,
    pub(crate) accessors: Option<MachineTokens<Uuid>>,
    /// The log index at which the machine was enrolled or revoked. Earlier invitations cannot take its name.
    pub(crate) index: Index,
}

impl Machine {
    pub const fn name(&self) -> &NodeName {
        &self.name
    }

    pub const fn invitation(&self) -> Uuid {
        self.invitation
    }

    /// The accessors of the machine's tokens; `None` once the machine is revoked.
    pub const fn accessors(&self) -> Option<&MachineTokens<Uuid>> {
        self.accessors.as_ref()
    }
}

/// A replicated write to the tables of invitations and machines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EnrolmentCommand {
    Invite(Box<Invitation>),
    /// Ends an invitation. With `machines`, also removes their tokens and nodes.
    Revoke {
        invitation: Uuid,
        machines: bool,
    },
    Expire(Uuid),
    /// Creates a machine and its tokens, unless it has enrolled with this invitation before.
    Enrol {
        invitation: Uuid,
        machine: Digest,
        tokens: MachineTokens<Arc<Token>>,
        /// Unix time in ms.
        now_ms: u64,
    },
    /// Removes the machines whose agent tokens have these accessors, unless their nodes are in the catalog again.
    Forget(Vec<Uuid>),
    /// Removes the nodes of former machines, unless these have enrolled again.
    RemoveNodes(Vec<NodeName>),
}

/// Why the store refused an `EnrolmentCommand`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum EnrolmentRefusal {
    #[error(
        "the invitation is unknown: it has ended, is of another cluster, or is newer than a restored backup; `lictor secure \
         invitations` lists the known ones"
    )]
    Unknown,
    #[error("the invitation is {} already: make a new one with `lictor secure join-token`", .0.name())]
    Ended(InvitationStatus),
    #[error("node {0:?} was revoked after this invitation was made: make a new one with `lictor secure join-token`")]
    Revoked(NodeName),
    #[error(
        "another machine has enrolled as {0:?}: to replace it, run `lictor secure revoke {0}`, and invite it again"
    )]
    NameTaken(NodeName),
    #[error("{0:?} is the name of a server: invite the machine under another name")]
    Server(NodeName),
    #[error("the invitation has {MACHINES_MAX} live machines: make another with `lictor secure join-token`")]
    Full,
}

/// An invitation as a query returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvitationSummary {
    pub(crate) invitation: Arc<Invitation>,
    pub(crate) status: InvitationStatus,
    pub(crate) machines: usize,
}

impl InvitationSummary {
    pub fn invitation(&self) -> &Invitation {
        &self.invitation
    }

    pub const fn status(&self) -> InvitationStatus {
        self.status
    }

    /// The number of its machines that have tokens.
    pub const fn machines(&self) -> usize {
        self.machines
    }
}
