//! `-dry-run`: reads the engine and the agent once, and lists what a sync would do.

mod probes;

use super::Settings;
use super::agent;
use super::checks::{Health, Kind};
use super::engine::Engine;
use super::instances::Container;
use super::inventory::Inventory;
use super::objects::Summary;
use super::ownership::{Claim, assign, problem};
use lictor_client::{Agent, ClientError, authorize};
use lictor_runtime::os::clock::now;
use std::net::SocketAddr;

pub(crate) struct Preview {
    pub(crate) rows: Vec<Vec<String>>,
    pub(crate) notes: Vec<String>,
}

impl Preview {
    pub(crate) const COLUMNS: [&str; 7] = ["Container", "State", "Service", "ID", "Address", "Check", "Tags"];
}

pub(crate) async fn run(
    client: &impl Agent,
    engine: &Engine,
    settings: &Settings,
    list: Vec<Summary>,
) -> Result<Preview, ClientError> {
    let mut inventory = Inventory::default();
    inventory.apply_list(now(), list);
    let mut agent = agent::read(client).await?;
    inventory.set_registered(now(), agent.containers(settings));
    while let Some(id) = inventory.start_inspection(now()) {
        let result = engine.inspect(settings, &id).await;
        inventory.finish_inspection(now(), &id, result);
    }
    agent.address = agent::node_address(client).await?;

    let identity = engine.identity().await.unwrap_or_else(|_| settings.host_name.clone());
    // Assign twice: a container can take its predecessor's ID only once the obsolete instances are removed.
    let obsolete: Vec<_> =
        assign(settings, &identity, &inventory, &agent).obsolete.into_iter().map(str::to_owned).collect();
    agent.services.retain(|_, service| !obsolete.contains(&service.id));
    let assignment = assign(settings, &identity, &inventory, &agent);
    let mut notes = Vec::from_iter(assignment.problems);
    let mut claims = Vec::new();
    for claim in assignment.claims.values() {
        let name = &claim.instance.name;
        if authorize(client, "write", &[("service", name)]).await.is_ok_and(|allowed| allowed == [false]) {
            notes.push(problem(claim.container, format!("not registered: the token needs service:write for {name:?}")));
        } else {
            claims.push(claim);
        }
    }
    let mut rows: Vec<_> = claims.iter().copied().map(row).collect();
    rows.sort();
    notes.extend(probes::warnings(&claims, &inventory, agent.address).await);
    notes.extend(claims.iter().filter_map(|claim| variables_note(claim.container)));
    notes.extend(inventory.containers().filter_map(|(_, container)| skip_note(settings, container)));
    notes.extend(obsolete.iter().map(|id| format!("instance {id:?} would be deregistered")));
    notes.sort();
    notes.dedup();
    Ok(Preview { rows, notes })
}

fn row(Claim { container, instance, .. }: &Claim<'_>) -> Vec<String> {
    let address = match instance.address {
        Some(ip) => SocketAddr::new(ip, instance.port).to_string(),
        None => format!("(node):{}", instance.port),
    };
    let check = match instance.check.as_ref().map(|check| &check.kind) {
        Some(Kind::Http { scheme, path, .. }) => format!("{scheme} {path}"),
        Some(Kind::Ttl(ttl)) => format!("ttl {ttl}"),
        Some(Kind::Tcp) => "tcp".to_owned(),
        Some(Kind::Grpc { .. }) => "grpc".to_owned(),
        None => "none".to_owned(),
    };
    let state = container.health.as_str().to_owned();
    vec![
        container.name.clone(),
        state,
        instance.name.clone(),
        instance.id.clone(),
        address,
        check,
        instance.tags.join(","),
    ]
}

/// Why a container has no instance although nothing is wrong with it.
fn skip_note(settings: &Settings, container: &Container) -> Option<String> {
    if !container.instances.is_empty() || !container.errors.is_empty() {
        return None;
    }
    let reason = if container.health == Health::Stopped {
        "it does not run"
    } else if container.is_one_off {
        "it was started by compose run"
    } else if container.is_ignored {
        "it has SERVICE_IGNORE"
    } else if settings.all {
        "it has no port to register"
    } else {
        "it has no SERVICE_NAME"
    };
    Some(problem(container, format!("skipped: {reason}")))
}

fn variables_note(container: &Container) -> Option<String> {
    let names = container.ignored_variables.join(", ");
    (!names.is_empty()).then(|| problem(container, format!("ignored variables: {names}; for metadata, use labels")))
}
