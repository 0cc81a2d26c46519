//! Looks up the names that are requested at `-http-proxy`, outside the mesh.

use crate::agent::explain;
use crate::discovery;
use crate::options::UpstreamOptions;
use crate::proxy::names::{Name, Names, Port, Resolution, Resolutions};
use crate::proxy::{DirectRouter, Proxy, Rejection};
use crate::settings::Settings;
use crate::upstream::Upstream;
use futures_util::{FutureExt as _, StreamExt as _};
use http::StatusCode;
use lictor_client::{Agent, ClientError, knows_leader};
use std::sync::Arc;

/// Looks up and watches each name that is requested at `-http-proxy`. Never returns.
pub(crate) async fn maintain(agent: &impl Agent, settings: &Settings, proxy: &Proxy, names: &Names) {
    let follow = |name: Name| {
        let spec = name.spec(names.listen);
        let mut options = settings.options_for(&spec);
        if let Some(Port::Any(_)) = name.port {
            options = UpstreamOptions { connect_timeout: options.connect_timeout, ..settings.passthrough_options() };
        }
        let mut upstream = Upstream::new(spec, options, Arc::clone(&proxy.connections))
            .with_name(Some(name.clone()))
            .with_listeners(proxy.name_addresses());
        upstream.caller = settings.service.as_ref().map(|service| service.name.clone());
        resolutions(agent, proxy, name, Arc::new(upstream))
    };
    names.table.maintain(follow).await;
}

/// The stream of a name's destinations. It yields one value, whose upstream is then updated in place.
fn resolutions<'a>(agent: &'a impl Agent, proxy: &'a Proxy, name: Name, upstream: Arc<Upstream>) -> Resolutions<'a> {
    let watched = Arc::clone(&upstream);
    let first = async move {
        if let Err(error) = discovery::load(agent, &upstream).await {
            return Err(rejection(agent, &name, error).await);
        }
        upstream.set_zone(proxy.zone());
        Resolution::Ok(Arc::new(DirectRouter(vec![upstream])))
    };
    let updates = async move {
        discovery::watch(agent, &watched).await;
        std::future::pending().await
    };
    // Boxed, so that an idle name does not keep the memory for loading.
    Box::pin(first).into_stream().chain(updates.into_stream()).boxed_local()
}

pub(crate) async fn rejection(agent: &impl Agent, name: &Name, error: ClientError) -> Rejection {
    let mut cause = explain(&error);
    if error.is_denied() {
        if knows_leader(agent).await {
            return Rejection::of_lookup(StatusCode::FORBIDDEN, name, cause);
        }
        cause.insert_str(0, "the agent reaches no leader, and may deny valid tokens: ");
    }
    Rejection::of_lookup(StatusCode::SERVICE_UNAVAILABLE, name, cause)
}
