//! The permissions that each command and query requires. Commands are authorized before they are proposed, so log
//! entries carry no token. The matches are exhaustive, so that a new command does not compile without a decision here.

use super::{Access, Authorizer, Resource, Right};
use crate::command::{Command, Deregister, KvCommand, MeshCommand, PreparedCommand, Register, SessionCommand};
use crate::enrolment::EnrolmentCommand;
use crate::mesh::{Kind, Proxy};
use crate::model::{Check, CheckId, Node, PreparedQuery, Sequencer, Service, folded};
use crate::query::permit_gateway;
use crate::query::{MeshQuery, Query};
use crate::replication::ReplicationCommand;
use crate::shared_node::SharedNodeCommand;
use crate::store::Store;
use crate::txn::{Txn, TxnLook, TxnOp, TxnPut, TxnRow, TxnTarget};

/// Why a request is denied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denied {
    /// This permission is missing.
    Lacks(Right),
    /// The denied operations of a transaction, by position, each with the permission that it lacks.
    Operations(Vec<(usize, Right)>),
    /// The row to remove does not exist, and the caller may not write its node.
    Unknown(TxnTarget),
    /// Only the leader may propose this command, whatever the caller's token.
    Leader,
}

impl From<Right> for Denied {
    fn from(right: Right) -> Self {
        Self::Lacks(right)
    }
}

/// `Err` holds the permission that is missing.
type Authorized = Result<(), Right>;

/// Only a prepared query with a name or a template needs a permission.
fn prepared(access: Access, query: &PreparedQuery, permissions: &dyn Authorizer) -> Authorized {
    if query.has_rights() { permissions.ask(access, Resource::Query, &query.name) } else { Ok(()) }
}

impl Command {
    /// Checks that the caller may run this command.
    ///
    /// # Errors
    /// [`Denied`], with the first missing permission.
    pub fn permit(&self, store: &Store, permissions: &dyn Authorizer) -> Result<(), Denied> {
        let write = |resource, name: &str| permissions.ask(Access::Write, resource, name);
        match self {
            Self::Register(register) => self::register(register, store, permissions)?,
            Self::Deregister(what) => return deregister(what, store, permissions),
            Self::Kv(command) => key(command, permissions)?,
            Self::Fenced(fence, command) => {
                read_fence(fence, permissions)?;
                key(command, permissions)?;
            }
            Self::Txn(txn) => return operations(txn, store, permissions),
            Self::Session(command) => match command {
                SessionCommand::Create(session) => write(Resource::Session, &session.node)?,
                // An unknown session has no node to check, and the command then does nothing.
                SessionCommand::Renew(id) | SessionCommand::Destroy(id) => {
                    store.session(*id).map_or(Ok(()), |session| write(Resource::Session, &session.node))?;
                }
                SessionCommand::Expire { .. } => return Err(Denied::Leader),
                // `node:write` is enough, since it allows removing the node, which also ends its sessions.
                SessionCommand::Reboot { node, .. } => write_node(node, store, permissions)?,
            },
            Self::Prepared(command) => {
                let old = |id| store.prepared(id).map_or(Ok(()), |query| prepared(Access::Write, query, permissions));
                match command {
                    PreparedCommand::Create(query) => prepared(Access::Write, query, permissions)?,
                    PreparedCommand::Update(query) => {
                        prepared(Access::Write, query, permissions)?;
                        old(query.id)?;
                    }
                    PreparedCommand::Delete(id) => old(*id)?,
                }
            }
            Self::Restore(_) | Self::Acl(_) => write(Resource::Acl, "")?,
            Self::Enrolment(EnrolmentCommand::Invite(_) | EnrolmentCommand::Revoke { .. }) => write(Resource::Acl, "")?,
            Self::Autopilot { .. } | Self::Signing(_) => write(Resource::Operator, "")?,
            Self::Coordinate(placed) => write_node(&placed.node, store, permissions)?,
            Self::Depend { node, .. } | Self::Conditions { node, .. } => write_node(node, store, permissions)?,
            Self::Drain { node, service_id, .. } => {
                write_check(node, &Check::maintenance(service_id, ""), store, permissions)?
            }
            Self::Mesh(command) => return mesh(command, store, permissions),
            Self::Replication(ReplicationCommand::Start { .. } | ReplicationCommand::Stop) => write(Resource::Acl, "")?,
            Self::SharedNode(SharedNodeCommand::Change(service, _)) => write(Resource::Service, service)?,
            Self::Authority(_)
            | Self::SharedNode(SharedNodeCommand::Timeouts(_))
            | Self::FeatureLevel(_)
            | Self::Clock(_)
            | Self::Announce { .. }
            | Self::Health(_)
            | Self::Bridge(..)
            | Self::Enrolment(_)
            | Self::Server { .. }
            | Self::Replication(_) => {
                return Err(Denied::Leader);
            }
        }
        Ok(())
    }

    /// Whether the command only reports the health of existing instances, on a node that the caller may write. An
    /// agent's sync then needs no `service:write`, since `node:write` also allows removing those checks and instances.
    pub fn is_permitted_health_report(&self, store: &Store, permissions: &dyn Authorizer) -> bool {
        let Self::Register(register) = self else { return false };
        let Register { node, skip_node_update: true, service: None, checks } = &**register else { return false };
        !checks.is_empty()
            && write_node(&node.name, store, permissions).is_ok()
            && checks.iter().all(|check| changes_only_health(&node.name, check, store))
    }
}

fn changes_only_health(node: &str, check: &Check, store: &Store) -> bool {
    let allowed = match store.check(node, &check.id) {
        Some(stored) => stored.with_result_of(check),
        None if store.service(node, &check.service_id).is_some() => Check::maintenance(&check.service_id, &check.notes),
        None => return false,
    };
    folded(&allowed.id) == folded(&check.id) && allowed.equals_except_output(check)
}

fn mesh(command: &MeshCommand, store: &Store, permissions: &dyn Authorizer) -> Result<(), Denied> {
    match command {
        MeshCommand::Put { entry, .. } => {
            config_entry(entry.kind(), entry.name(), store, permissions)?;
            for name in entry.revealed_services() {
                permissions.ask(Access::Read, Resource::Service, name)?;
            }
        }
        MeshCommand::Delete { kind, name, .. } => config_entry(*kind, name, store, permissions)?,
        // An unknown ID changes nothing.
        MeshCommand::Intention(change) => {
            let name = change.destination(store.config_entries());
            name.map_or(Ok(()), |name| config_entry(Kind::ServiceIntentions, name, store, permissions))?;
        }
        MeshCommand::ConfigureCa(_) | MeshCommand::DelegateCa { .. } => {
            permissions.ask(Access::Write, Resource::Operator, "")?
        }
        MeshCommand::PruneRoots { .. } => return Err(Denied::Leader),
        MeshCommand::PutAcme { gateway, .. } => permit_gateway(Access::Write, gateway, store, permissions)?,
        MeshCommand::RetryAcme { gateway, .. } => {
            permit_gateway(Access::Write, gateway, store, permissions)
                .or_else(|_| permissions.ask(Access::Write, Resource::Mesh, ""))?;
        }
    }
    Ok(())
}

/// Requires write access to a config entry. ACL rules are case-sensitive and entry names are not, so this also checks
/// the name as it is spelled by the stored entry, the registered service and its proxies.
fn config_entry(kind: Kind, name: &str, store: &Store, permissions: &dyn Authorizer) -> Authorized {
    let stored = store.config_entries().get(kind, name).map(|row| row.entry.name());
    let key = folded(name);
    let registered = store.services.of_name(&key).map(|service| service.name.as_str());
    let proxied: Vec<_> = store.services.in_mesh(&key).filter_map(|proxy| Proxy::destination_of(proxy)).collect();
    let mut spellings = [name].into_iter().chain(stored).chain(registered).chain(proxied.iter().map(String::as_str));
    spellings.try_for_each(|name| kind.permit(Access::Write, name, permissions))
}

/// A registration needs `node:write` only if it creates or changes the node.
fn register(register: &Register, store: &Store, permissions: &dyn Authorizer) -> Authorized {
    let Register { node, skip_node_update, service, checks } = register;
    let same = store.node(&node.name).is_some_and(|old| {
        let same_id = node.id.is_none() || node.id == old.id;
        let same_fields =
            node.address == old.address && node.tagged_addresses == old.tagged_addresses && node.meta == old.meta;
        *skip_node_update || (same_id && same_fields)
    });
    // A registration that changes nothing must not confirm the name and address of an unreadable node.
    let is_probe = service.is_none() && checks.is_empty() && !permissions.node_read(&node.name);
    if !same || is_probe {
        put_node(node, store, permissions)?;
    }

    if let Some(service) = service {
        put_service(&node.name, service, store, permissions)?;
    }

    checks.iter().try_for_each(|check| {
        let registered_with = service
            .as_ref()
            .filter(|service| folded(id_or_name(&service.id, &service.name)) == folded(&check.service_id));
        match registered_with {
            Some(service) => permissions
                .ask(Access::Write, Resource::Service, &service.name)
                .and_then(|()| write_check_id(&node.name, check, store, permissions)),
            None => write_check(&node.name, check, store, permissions),
        }
    })
}

/// The store uses the name of a row that has no id.
const fn id_or_name<'a>(id: &'a str, name: &'a str) -> &'a str {
    if id.is_empty() { name } else { id }
}

/// Requires `service:write` for the instance, for a proxy's destination, and for the instance that it replaces.
fn put_service(node: &str, service: &Service, store: &Store, permissions: &dyn Authorizer) -> Authorized {
    permissions.ask(Access::Write, Resource::Service, &service.name)?;
    // A proxy gets the traffic of its destination.
    Proxy::destination_of(service).map_or(Ok(()), |name| permissions.ask(Access::Write, Resource::Service, &name))?;
    let old = store.service(node, id_or_name(&service.id, &service.name));
    old.map_or(Ok(()), |old| permissions.ask(Access::Write, Resource::Service, &old.name))
}

/// Rules are case-sensitive and the catalog is not, so the stored spelling of the node's name is checked.
fn write_node(name: &str, store: &Store, permissions: &dyn Authorizer) -> Authorized {
    let write = |name| permissions.ask(Access::Write, Resource::Node, name);
    let stored = store.node(name).map_or(name, |node| &node.name);
    // An error with the stored spelling would reveal an unreadable node, so the given spelling is checked first.
    write(stored).or_else(|right| if permissions.node_read(stored) { Err(right) } else { write(name).and(Err(right)) })
}

/// A node replaces the one that has its id, so both must be writable.
fn put_node(node: &Node, store: &Store, permissions: &dyn Authorizer) -> Authorized {
    write_node(&node.name, store, permissions)?;
    node.id.and_then(|id| store.node_by_id(id)).map_or(Ok(()), |old| write_node(&old.name, store, permissions))
}

/// Requires read access to the lock key of a fenced write, because a refusal reveals the lock's current holder.
fn read_fence(fence: &Sequencer, permissions: &dyn Authorizer) -> Authorized {
    permissions.ask(Access::Read, Resource::Key, &fence.key)
}

/// Requires write access to the owner of a check (its service, or else its node), and to the owner of the check that it
/// replaces.
fn write_check(node: &str, check: &Check, store: &Store, permissions: &dyn Authorizer) -> Authorized {
    write_owner(node, &check.service_id, store, permissions)?;
    write_check_id(node, check, store, permissions)
}

/// Requires write access to the owner of the existing check with this ID. An unused maintenance ID belongs to the node,
/// instance or service that it names, because a check that took the ID would block their maintenance.
fn write_check_id(node: &str, check: &Check, store: &Store, permissions: &dyn Authorizer) -> Authorized {
    let id = CheckId::from(id_or_name(&check.id, &check.name));
    if let Some(old) = store.check(node, &id) {
        return write_owner(node, &old.service_id, store, permissions);
    }
    match id.foreign_maintenance(&check.service_id) {
        Some(name) if name.is_empty() || store.service(node, name).is_some() => {
            write_owner(node, name, store, permissions)
        }
        Some(name) => permissions.ask(Access::Write, Resource::Service, name),
        None => Ok(()),
    }
}

fn write_owner(node: &str, service: &str, store: &Store, permissions: &dyn Authorizer) -> Authorized {
    let instance = if service.is_empty() { None } else { store.service(node, service) };
    match instance {
        Some(service) => {
            // A caller who may not see the instance is refused as if it did not exist.
            if !permissions.service_read(&service.name) {
                write_node(node, store, permissions)?;
            }
            permissions.ask(Access::Write, Resource::Service, &service.name)
        }
        None => write_node(node, store, permissions),
    }
}

/// `node:write` allows removing anything on the node.
fn deregister(what: &Deregister, store: &Store, permissions: &dyn Authorizer) -> Result<(), Denied> {
    let (Deregister::Node(node) | Deregister::Service(node, _) | Deregister::Check(node, _)) = what;
    let node_write = write_node(node, store, permissions);
    if node_write.is_ok() {
        return Ok(());
    }

    match what {
        Deregister::Node(_) => node_write?,
        Deregister::Service(_, id) => match store.service(node, id) {
            Some(service) => permissions.ask(Access::Write, Resource::Service, &service.name)?,
            None => return Err(Denied::Unknown(TxnTarget::Service(node.clone(), id.clone()))),
        },
        Deregister::Check(_, id) => match store.check(node, id) {
            Some(check) if check.service_id.is_empty() => node_write?,
            Some(check) => permissions.ask(Access::Write, Resource::Service, &check.service_name)?,
            None => return Err(Denied::Unknown(TxnTarget::Check(node.clone(), id.clone()))),
        },
    }
    Ok(())
}

fn key(command: &KvCommand, permissions: &dyn Authorizer) -> Authorized {
    let access = match command {
        // A sequential key's number is not known yet, so the whole prefix must be writable.
        KvCommand::DeleteTree { .. } | KvCommand::Sequence { .. } => Access::WriteBelow,
        _ => Access::Write,
    };
    permissions.ask(access, Resource::Key, command.key())
}

fn operations(txn: &Txn, store: &Store, permissions: &dyn Authorizer) -> Result<(), Denied> {
    txn.fence.as_ref().map_or(Ok(()), |fence| read_fence(fence, permissions))?;
    let missing = |(at, op): (usize, &TxnOp)| operation(op, store, permissions).err().map(|right| (at, right));
    let denied: Vec<_> = txn.ops.iter().enumerate().filter_map(missing).collect();
    if denied.is_empty() { Ok(()) } else { Err(Denied::Operations(denied)) }
}

fn operation(op: &TxnOp, store: &Store, permissions: &dyn Authorizer) -> Authorized {
    match op {
        TxnOp::Look(look) => self::look(look, permissions),
        TxnOp::Kv(command) => key(command, permissions),
        TxnOp::Put(TxnPut::Node(node), _) => put_node(node, store, permissions),
        TxnOp::Put(TxnPut::Service(service), _) => put_service(&service.node, service, store, permissions),
        TxnOp::Put(TxnPut::Check(check), _) => write_check(&check.node, check, store, permissions),
        TxnOp::Remove(what, _) => match deregister(what, store, permissions) {
            Ok(()) => Ok(()),
            // The refusal names the node, whatever is missing, as in Consul.
            Err(_) => {
                let (Deregister::Node(node) | Deregister::Service(node, _) | Deregister::Check(node, _)) = what;
                Err(Right::new(Access::Write, Resource::Node, node))
            }
        },
    }
}

/// Authorizes a read operation of a transaction. Only conditions such as `check-index` need a permission here, since
/// their outcome reveals data. The rows that other operations return are filtered afterwards.
fn look(look: &TxnLook, permissions: &dyn Authorizer) -> Authorized {
    match look {
        TxnLook::KeyIndex(key, _) | TxnLook::KeyHolder(key, _) => permissions.ask(Access::Read, Resource::Key, key),
        // `check-not-exists` needs write access, as in Consul.
        TxnLook::NoKey(key) => permissions.ask(Access::Write, Resource::Key, key),
        TxnLook::Key(_)
        | TxnLook::KeyOrEmpty(_)
        | TxnLook::Tree(_)
        | TxnLook::Node(..)
        | TxnLook::Service(..)
        | TxnLook::Check(..) => Ok(()),
    }
}

impl TxnRow {
    /// Whether the caller may read this row.
    pub fn is_seen(&self, permissions: &dyn Authorizer) -> bool {
        match self {
            Self::Key(row) | Self::KeyOnly(row) => permissions.key_read(row.key()),
            Self::EmptyKey(key) => permissions.key_read(key),
            Self::Node(node) => permissions.node_read(&node.name),
            Self::Service(service) => permissions.node_read(&service.node) && permissions.service_read(&service.name),
            Self::Check(check) => {
                permissions.node_read(&check.node)
                    && (check.service_name.is_empty() || permissions.service_read(&check.service_name))
            }
        }
    }
}

impl PreparedQuery {
    /// Whether ACL rules apply to this query. An unnamed query is protected only by its id.
    pub(crate) const fn has_rights(&self) -> bool {
        !self.name.is_empty() || self.is_template()
    }
}

impl Query {
    /// Checks that the caller may run this query at all; its rows are filtered separately. With `listed`, listing the
    /// keys under a prefix needs the `list` permission.
    ///
    /// # Errors
    /// [`Denied`], with the missing permission.
    pub fn permit(&self, store: &Store, permissions: &dyn Authorizer, listed: bool) -> Result<(), Denied> {
        let read = |resource, name: &str| permissions.ask(Access::Read, resource, name);
        let of_query = |query: &PreparedQuery| prepared(Access::Read, query, permissions);

        match self {
            Self::KvGet { key } => read(Resource::Key, key)?,
            Self::KvList { prefix } | Self::KvKeys { prefix, .. } if listed => {
                permissions.ask(Access::List, Resource::Key, prefix)?;
            }
            Self::Coordinate { node } => {
                read(Resource::Node, store.node(node).map_or(&**node, |found| &found.name))?;
            }
            Self::PreparedQuery { id } => store.prepared(*id).map_or(Ok(()), |query| of_query(query))?,
            Self::Explain { name } => crate::query::resolve(store, name).map_or(Ok(()), |query| of_query(&query))?,
            Self::Acl(_) | Self::Invitations { .. } | Self::Machines => read(Resource::Acl, "")?,
            Self::Mesh(MeshQuery::Merged(query)) => query.permit(store, permissions, listed)?,
            Self::Mesh(query) => query.permit(store, permissions)?,
            Self::Txn { looks } => {
                let missing =
                    |(at, look): (usize, &TxnLook)| self::look(look, permissions).err().map(|right| (at, right));
                let denied: Vec<_> = looks.iter().enumerate().filter_map(missing).collect();
                if !denied.is_empty() {
                    return Err(Denied::Operations(denied));
                }
            }
            Self::KvList { .. }
            | Self::KvKeys { .. }
            | Self::Nodes { .. }
            | Self::Services { .. }
            | Self::InstancesWithId(_)
            | Self::Node { .. }
            | Self::Dump { .. }
            | Self::ServiceNodes { .. }
            | Self::HealthService { .. }
            | Self::HealthNode { .. }
            | Self::History { .. }
            | Self::HealthChecks { .. }
            | Self::HealthState { .. }
            | Self::Standings { .. }
            | Self::Troubles
            | Self::Journal(_)
            | Self::Coordinates
            | Self::Session { .. }
            | Self::SessionsOfNode { .. }
            | Self::Sessions
            | Self::PreparedQueries
            | Self::Execute(_)
            | Self::Authority => {}
        }
        Ok(())
    }
}
