//! `connect`: the service mesh's proxies and its certificate authority.

mod ca;
mod envoy;
mod grpc;
mod proxy;
mod redirect;

use super::Verb;

pub(super) const VERBS: &[Verb] = &[
    Verb::Group("ca", "Manages the CA of the mesh", ca::VERBS),
    Verb::Leaf("envoy", "Runs Envoy as a sidecar or a gateway", envoy::arguments, envoy::run),
    Verb::Leaf("grpc-bootstrap", "Prints the xDS bootstrap file for gRPC clients", grpc::arguments, grpc::run),
    Verb::Leaf("proxy", "Runs the built-in proxy for a service", proxy::arguments, proxy::run),
    Verb::Leaf("redirect-traffic", "Redirects TCP traffic to a transparent proxy", redirect::arguments, redirect::run),
];
