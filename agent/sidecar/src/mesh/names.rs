//! Looks up the names that are requested at `-http-proxy`, in the mesh.
//!
//! Each name gets its own stream of snapshots, as if this proxy had only that upstream, so that no name waits for
//! another. Only the data about its targets is read from the agent; the rest is copied from the proxy's snapshot.

use super::listeners::{ListenerError, check_upstream};
use super::outbound::OutboundConfig;
use super::targets::Targets;
use super::{MeshContext, snapshots};
use crate::proxy::names::{Name, Names, Resolution, Resolutions};
use crate::proxy::{Destination as _, Rejection};
use crate::settings::UpstreamSpec;
use crate::{discovery, lookup};
use futures_util::future::{FutureExt as _, join};
use futures_util::stream::{self, LocalBoxStream, StreamExt as _};
use http::StatusCode;
use lictor_catalog::mesh::{CentralDefaults, ChainTarget, MeshSettings, Proxy, Upstream};
use lictor_client::{Agent, ClientError};
use lictor_mesh::{Data, Leaf, Registration, Resource, Role, Roots, Snapshot, SnapshotError, Source};
use std::sync::Arc;
use tokio::sync::watch;

/// The parts of the proxy's configuration that are copied into the snapshot of each requested name.
#[derive(Clone, PartialEq)]
struct Template {
    registration: Arc<Registration>,
    defaults: Arc<CentralDefaults>,
    mesh: Arc<MeshSettings>,
    roots: Arc<Roots>,
    leaf: Arc<Leaf>,
}

type Templates = watch::Sender<Option<Template>>;

impl Template {
    fn new(snapshot: &Snapshot, defaults: Arc<CentralDefaults>) -> Option<Self> {
        let Snapshot { registration, mesh, roots, role: Role::Sidecar(sidecar), .. } = snapshot.clone() else {
            return None;
        };
        Some(Self { registration, defaults, mesh, roots, leaf: sidecar.inbound.leaf })
    }

    /// The registration as the agent would show it with only this upstream.
    fn registration(&self, spec: &UpstreamSpec) -> Registration {
        let own = &self.registration.proxy;
        let datacenter = spec.datacenter.clone().unwrap_or_default();
        let upstream = Upstream { destination_name: spec.service.clone(), datacenter, ..Upstream::default() };
        // Merging fails only above a size limit, which one upstream cannot reach.
        let upstreams = self.registration.merge_upstreams(vec![upstream], &self.defaults).unwrap_or_default();
        let envoy_extensions =
            own.envoy_extensions.iter().filter(|extension| extension.may_restrict()).cloned().collect();
        let proxy = Proxy { upstreams, envoy_extensions, ..Proxy::default() };
        Registration { proxy, ..Registration::clone(&self.registration) }
    }
}

/// Looks up and watches each name that is requested at `-http-proxy`. Never returns.
pub(crate) async fn maintain(agent: &impl Agent, context: &MeshContext<'_>, names: &Names) {
    let templates = Templates::default();
    let lookups = names.table.maintain(|name| {
        Box::pin(follow(agent, context, &templates, name.spec(names.listen), name)).flatten_stream().boxed_local()
    });
    join(update_template(agent, context, &templates), lookups).await;
}

async fn update_template(agent: &impl Agent, context: &MeshContext<'_>, templates: &Templates) {
    let mut snapshots = subscribe(&context.snapshot, Snapshot::clone);
    let Some(mut snapshot) = snapshots.next().await else { return };
    let mut updates = snapshots::watch(agent, Resource::CentralDefaults(snapshot.registration.identity().to_owned()));
    let mut defaults = None;
    loop {
        tokio::select! {
            Some(next) = snapshots.next() => snapshot = next,
            Some(data) = updates.next() => if let Data::CentralDefaults(next) = data {
                defaults = Some(next);
            }
        }
        let template = defaults.clone().and_then(|defaults| Template::new(&snapshot, defaults));
        if *templates.borrow() != template {
            templates.send_replace(template);
        }
    }
}

/// A stream of `part` applied to the channel's current value, and to each later one.
fn subscribe<'a, T: 'a, P: 'a>(
    values: &watch::Sender<Option<T>>,
    part: impl Fn(&T) -> P + 'a,
) -> LocalBoxStream<'a, P> {
    let mut receiver = values.subscribe();
    receiver.mark_changed();
    let parts = stream::unfold((receiver, part), |(mut receiver, part)| async move {
        receiver.changed().await.ok()?;
        let value = part(receiver.wait_for(Option::is_some).await.ok()?.as_ref()?);
        Some((value, (receiver, part)))
    });
    parts.boxed_local()
}

async fn follow<'a>(
    agent: &'a impl Agent,
    context: &'a MeshContext<'a>,
    templates: &'a Templates,
    mut spec: UpstreamSpec,
    name: Name,
) -> Resolutions<'a> {
    if let Err(error) = discovery::check_permission(agent, &spec).await {
        return stream::iter([Err(lookup::rejection(agent, &name, error).await)]).boxed_local();
    }
    if discovery::is_dotted(agent, &spec).await {
        spec = spec.dotted().unwrap_or(spec);
    }

    let watched = spec.clone();
    let open = move |resource: &Resource| match resource {
        Resource::Registration(_) => {
            let spec = watched.clone();
            subscribe(templates, move |template| Data::Registration(Arc::new(template.registration(&spec))))
        }
        Resource::Roots => subscribe(templates, |template| Data::Roots(Arc::clone(&template.roots))),
        Resource::Leaf(_) => subscribe(templates, |template| Data::Leaf(Arc::clone(&template.leaf))),
        Resource::MeshEntry => subscribe(templates, |template| Data::MeshEntry(Arc::clone(&template.mesh))),
        // A name needs no intentions: the proxy's own snapshot enforces them.
        Resource::Intentions(_) => stream::iter([Data::Intentions(Arc::default())]).boxed_local(),
        _ => {
            let mut resource = resource.clone();
            // Apply the name's tag. It also selects proxies, which inherit the tags of their service.
            if let Resource::Instances { service, connect: true, tag, .. } | Resource::Direct { service, tag, .. } =
                &mut resource
                && *service == watched.service
            {
                *tag = watched.tag.as_deref().map(Box::from);
            }
            snapshots::watch(agent, resource)
        }
    };

    let mut targets = Targets::new(context, Some(name.clone()));
    let resolutions = lictor_mesh::follow(Source::Id(String::new()), open).map(move |snapshot| -> Resolution {
        let config =
            snapshot.map_err(NameError::Snapshot).and_then(|snapshot| configure(&snapshot, &spec, &mut targets));
        Ok(Arc::new(config.map_err(|cause| Rejection::of_lookup(StatusCode::SERVICE_UNAVAILABLE, &name, cause))?))
    });
    resolutions.boxed_local()
}

/// Why a name cannot be called in the mesh.
#[derive(Debug, thiserror::Error)]
enum NameError {
    #[error(transparent)]
    Snapshot(SnapshotError),
    #[error(transparent)]
    Listener(#[from] ListenerError),
    #[error("this proxy is no sidecar")]
    NoSidecar,
    #[error("it is no upstream")]
    NoUpstream,
    #[error("a mesh gateway cannot select by tag; use the subsets of a service-resolver")]
    TagAtGateway,
}

fn configure(snapshot: &Snapshot, spec: &UpstreamSpec, targets: &mut Targets<'_>) -> Result<OutboundConfig, NameError> {
    let Role::Sidecar(sidecar) = &snapshot.role else { return Err(NameError::NoSidecar) };
    let (_, settings, outbound) = sidecar.upstreams.first().ok_or(NameError::NoUpstream)?;
    check_upstream(settings)?;
    let datacenter = sidecar.inbound.leaf.datacenter();
    let has_gateway =
        |target: &ChainTarget| target.datacenter != datacenter && !matches!(&*target.mesh_gateway.mode, "" | "none");
    if spec.tag.is_some() && outbound.chain.targets.values().any(has_gateway) {
        return Err(NameError::TagAtGateway);
    }
    // Warnings are dropped, since error responses already name an unusable route.
    let config = OutboundConfig::new(targets, spec.listen, false, settings, outbound, datacenter, &mut Vec::new());
    targets.finish();
    if !snapshot.warnings.is_empty() && !config.has_instances() {
        let error = ClientError::Unavailable(snapshot.warnings.join("; "));
        config.upstreams().iter().for_each(|upstream| upstream.lookup_failed(&error));
    }
    Ok(config)
}
