//! `connect`: the service mesh's proxies and its certificate authority.

mod ca;

use super::Verb;

pub(super) const VERBS: &[Verb] = &[Verb::Group("ca", "The certificate authority of the mesh", ca::VERBS)];
