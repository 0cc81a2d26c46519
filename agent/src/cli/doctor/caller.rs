//! `doctor -from`: whether the caller is in the mesh, which decides where its calls go.

use super::report::{Finding, Report};
use super::service::Catalog;
use crate::cli::client::Client;
use lictor_catalog::model::ServiceKind;

#[derive(Clone, Copy)]
pub(super) struct Caller<'a> {
    pub(super) name: &'a str,
    pub(super) path: Path,
}

/// How a caller reaches other services.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    Mesh,
    /// The caller connects to the registered addresses, and no route or intention applies to it.
    Direct,
    /// The caller is not registered, or the token may not read it.
    Unknown,
}

impl<'a> Caller<'a> {
    pub(super) fn examine(client: &Client, name: &'a str, report: &mut Report) -> Self {
        Self { name, path: path_of(client, name, report) }
    }

    /// Whether one of the caller's proxies has `service` among its upstreams.
    pub(super) fn has_upstream(self, client: &Client, service: &str) -> bool {
        let filter = format!("Service.Proxy.Upstreams.DestinationName == {}", serde_json::json!(service));
        Catalog::read_filtered(client, "connect", self.name, &filter).is_ok_and(|found| !found.instances.is_empty())
    }
}

fn path_of(client: &Client, name: &str, report: &mut Report) -> Path {
    let [instances, proxies] = ["service", "connect"].map(|endpoint| Catalog::read(client, endpoint, name).ok());
    let Some((instances, proxies)) = instances.zip(proxies).filter(|(a, b)| !a.is_filtered && !b.is_filtered) else {
        return Path::Unknown;
    };

    // A terminating gateway carries calls to a service, but not the calls that the service makes.
    if proxies.instances.iter().any(|proxy| proxy.service.kind != ServiceKind::TerminatingGateway.as_str()) {
        if proxies.usable(false).next().is_none() && instances.usable(false).next().is_some() {
            let remedy = format!("Its calls go through them. `lictor doctor {name}` lists their checks.");
            let cause = format!("every proxy of {name} is critical");
            report.add(Finding::warning("proxies-failing", "No healthy proxy at the caller", cause, remedy));
        }
        return Path::Mesh;
    }
    if instances.instances.is_empty() {
        report.notes.push(format!("The caller {name} is not registered, so check its spelling."));
        return Path::Unknown;
    }
    // A gateway is a proxy itself.
    if instances.instances.iter().any(|instance| !instance.service.kind.is_empty()) { Path::Mesh } else { Path::Direct }
}
