//! `connect`: the service mesh's proxies and its certificate authority.

mod ca;
mod envoy;
mod proxy;

use super::Verb;

pub(super) const VERBS: &[Verb] = &[
    Verb::Group("ca", "Manages the CA of the mesh", ca::VERBS),
    Verb::Leaf("envoy", "Runs Envoy as a sidecar or a gateway", envoy::arguments, envoy::run),
    Verb::Leaf("proxy", "Runs the built-in proxy for a service", proxy::arguments, proxy::run),
];
