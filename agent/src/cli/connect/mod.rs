//! `connect`: the service mesh's proxies and its certificate authority.
//!
//! These commands configure and start proxies. The proxy itself is Envoy or `lictor_sidecar`, and the agent serves xDS.
//!
//! - `envoy` writes Envoy's bootstrap configuration, can register a gateway, and runs Envoy.
//! - `proxy` runs the sidecar's proxy with Consul's flags.
//! - `grpc` prints the bootstrap file with which gRPC clients use xDS without a proxy.
//! - `redirect` installs the nftables rules that send a network namespace's traffic to a transparent proxy.
//! - `ca` reads and replaces the configuration of the CA.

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
