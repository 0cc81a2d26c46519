//! The forms of `auto_config.intro_token` that `lictor secure join-token` makes.

use super::digest;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lictor_catalog::enrolment::{Invitation, Invitee};
use lictor_catalog::model::Secret;
use serde_json::Value;
use uuid::Uuid;

/// The `iss` claim of signed invitations. As in Consul, JWTs of other issuers are not limited to one use.
pub const ISSUER: &str = "lictor";
const GROUP_PREFIX: &str = "lictor:group:";
const NODE_PREFIX: &str = "lictor:node:";

/// The kind of invitation that an `intro_token` claims to be. Only a server can verify the claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvitationKind<'a> {
    /// The secret of a stored invitation for this group.
    Group(&'a str),
    /// The secret of a stored invitation for one node.
    Node,
    /// A JWT for one node.
    Signed {
        /// The JWT without its signature, which cannot identify it: anyone can derive a second valid ECDSA signature.
        content: &'a str,
        expires_s: u64,
    },
}

impl<'a> InvitationKind<'a> {
    /// Classifies an `intro_token`; `None` if it is not an invitation.
    pub fn of(token: &'a str) -> Option<Self> {
        if let Some(rest) = token.strip_prefix(GROUP_PREFIX) {
            return Some(Self::Group(rest.split_once(':')?.0));
        }
        if token.starts_with(NODE_PREFIX) {
            return Some(Self::Node);
        }
        let (content, _) = token.rsplit_once('.')?;
        let claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(content.split_once('.')?.1).ok()?).ok()?;
        (claims["iss"] == ISSUER).then_some(Self::Signed { content, expires_s: claims["exp"].as_u64()? })
    }

    pub const fn is_stored(self) -> bool {
        matches!(self, Self::Group(_) | Self::Node)
    }
}

/// Gives a new invitation its ID and its secret. `next` must return values that cannot be guessed.
pub fn generate_secret(invitation: &mut Invitation, next: impl Fn() -> Uuid) -> Secret {
    let random = next().simple();
    let secret = match invitation.invitee() {
        Invitee::Group(group) => format!("{GROUP_PREFIX}{group}:{random}"),
        Invitee::Node(_) => format!("{NODE_PREFIX}{random}"),
    };
    invitation.set_credential(next(), digest(&secret));
    secret.into()
}
