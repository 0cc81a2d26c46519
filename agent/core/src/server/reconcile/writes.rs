//! The commands that make one node match its member.

use crate::server::roster::Roster;
use crate::server::tags::{self, ServerTags};
use lictor_catalog::model::{NodeName, SERF_HEALTH, SERVERS_SERVICE, Weights};
use lictor_catalog::{Check, Command, Deregister, Node, Register, Service, Status, Store, Txn, TxnOp, TxnPut};
use lictor_gossip::Member;

/// A metadata key that every server's instance of the service `consul` has.
const RAFT_VERSION_META: &str = "raft_version";

pub(in crate::server) fn serf_health(store: &Store, node: &NodeName) -> Option<Status> {
    store.check(node, SERF_HEALTH).map(|check| check.status)
}

/// Turns an agent's node critical, unless it is already.
pub(super) fn failure_write(store: &Store, node: &NodeName) -> Option<Command> {
    (serf_health(store, node) != Some(Status::Critical)).then(|| health_write(node, Status::Critical))
}

/// Turns an agent's node passing, if it is critical.
pub(super) fn recovery_write(store: &Store, node: &NodeName) -> Option<Command> {
    (serf_health(store, node) == Some(Status::Critical)).then(|| health_write(node, Status::Passing))
}

/// Sets a node's `serfHealth`. It uses a transaction, which does not recreate a node that was deregistered meanwhile.
pub(super) fn health_write(node: &NodeName, status: Status) -> Command {
    let put = TxnPut::Check(Box::new(Check::serf_health(node, status)));
    Command::Txn(Txn { fence: None, ops: vec![TxnOp::Put(put, None)] })
}

/// Removes a node unless it has changed: the agent, or a successor with its name, may have registered it meanwhile.
pub(super) fn conditional_removal(node: &Node) -> Command {
    let removal = TxnOp::Remove(Deregister::Node(node.name.clone()), Some(node.modify_index));
    Command::Txn(Txn { fence: None, ops: vec![removal] })
}

/// The write for a living member.
pub(super) fn live_member_write(member: &Member, store: &Store, roster: &Roster) -> Option<Command> {
    // Tags say what a member is: until they are known there is nothing to write.
    if member.tags.is_empty() {
        return None;
    }

    let stored = store.node(&member.name);
    let displaced = stored.filter(|node| node.id.is_some_and(|id| id != member.id));
    if displaced.is_some_and(|node| node.id.is_some_and(|id| roster.is_live(id))) {
        // Two living members have the same name: the first keeps it, or each pass would remove the other's services.
        return None;
    }

    let address = member.address.ip().to_string();
    let same_node = stored.filter(|node| node.id == Some(member.id));
    let node_fits = same_node.is_some_and(|node| node.address == address);
    let healthy = same_node.is_some() && serf_health(store, &member.name) == Some(Status::Passing);
    let service = consul_service(member);

    if same_node.is_some()
        && !member.is_server()
        && let Some(removal) = former_server_write(store, &member.name)
    {
        return Some(removal);
    }

    let service_fits = service.as_ref().is_none_or(|desired| {
        same_node.is_some()
            && store.service(&member.name, &desired.id).is_some_and(|found| {
                (found.port, &found.meta, &found.address) == (desired.port, &desired.meta, &desired.address)
            })
    });
    if node_fits && healthy && service_fits {
        return None;
    }

    let node = Node {
        id: Some(member.id),
        name: member.name.clone(),
        address,
        ..same_node.map(|node| Node::clone(node)).unwrap_or_default()
    };
    let health = Check::serf_health(&member.name, Status::Passing);

    // Either the name has a new owner, which inherits nothing, or the owner has a new name, and registers everything
    // again.
    let renamed = if same_node.is_some() { None } else { store.node_by_id(member.id) };
    let mut ops: Vec<TxnOp> = displaced
        .into_iter()
        .chain(renamed)
        .map(|node| TxnOp::Remove(Deregister::Node(node.name.clone()), Some(node.modify_index)))
        .collect();

    // The agent's own registration may precede this write in the log, so never overwrite a node unconditionally.
    if ops.is_empty() && (node_fits || stored.is_none()) {
        let register = Register { node, skip_node_update: true, service, checks: vec![health] };
        return Some(Command::Register(Box::new(register)));
    }

    let index = if displaced.is_some() { None } else { stored.map(|node| node.modify_index) };
    ops.push(TxnOp::Put(TxnPut::Node(Box::new(node)), index));
    ops.extend(service.map(|service| TxnOp::Put(TxnPut::Service(Box::new(service)), None)));
    ops.push(TxnOp::Put(TxnPut::Check(Box::new(health)), None));
    Some(Command::Txn(Txn { fence: None, ops }))
}

/// Removes the instance of `consul` that a client agent has from its time as a server. It may also have registered a
/// service of its own with this ID.
pub(super) fn former_server_write(store: &Store, node: &NodeName) -> Option<Command> {
    let was_server = store.service(node, SERVERS_SERVICE)?.meta.contains_key(RAFT_VERSION_META);
    was_server.then(|| Command::Deregister(Deregister::Service(node.clone(), SERVERS_SERVICE.into())))
}

/// The instance of the service `consul` that a server has, and by which DNS finds it. `None` for a client agent.
fn consul_service(member: &Member) -> Option<Service> {
    let tags = ServerTags::of(member)?;
    let meta = [
        ("version", tags::version(member)),
        (RAFT_VERSION_META, "3"),
        ("serf_protocol_current", "2"),
        ("serf_protocol_min", "2"),
        ("serf_protocol_max", "3"),
        ("read_replica", "false"),
        ("non_voter", "false"),
    ];
    Some(Service {
        node: member.name.clone(),
        id: SERVERS_SERVICE.into(),
        name: SERVERS_SERVICE.into(),
        port: tags.rpc.port(),
        weights: Weights::default(),
        meta: meta.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        ..Service::default()
    })
}
