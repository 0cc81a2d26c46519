//! Reads the stored objects that a directory declares or owns.

use super::document::is_declarable;
use super::files::Declaration;
use super::node::ExternalNode;
use super::object::{Id, Kind, Object};
use super::users::{self, User};
use crate::cli::client::{Client, ClientError, HiddenRows};
use crate::cli::progress::Progress;
use crate::cli::verb::CommandError;
use lictor_api::http::acl::policies;
use lictor_catalog::mesh::{self, ConfigEntry};
use lictor_catalog::model::EXTERNAL_SOURCE_KEY;
use lictor_catalog::model::{AclPolicy, LOCK_FLAGS, SEMAPHORE_FLAGS, SERF_HEALTH};
use lictor_client::rows::Pair;
use lictor_client::{Request, Response};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// The stored objects that were read from a cluster, and what ACLs hid of them.
#[derive(Debug, Default)]
pub(super) struct Cluster {
    pub(super) objects: BTreeMap<Id, Stored>,
    /// The kinds of which the token may not read all objects.
    pub(super) filtered_kinds: BTreeSet<Kind>,
    /// The key prefixes that the token may not read completely. The value is true if it may read none of the keys.
    pub(super) filtered_prefixes: BTreeMap<String, bool>,
    /// The tokens and binding rules of all datacenters. They are read only if a policy or a role is to be deleted.
    pub(super) users: Vec<User>,
}

/// An object of the cluster.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) object: Object,
    /// The ID of a policy, a role or a query.
    pub(super) uuid: String,
    pub(super) modify_index: u64,
    /// The flags of a key.
    pub(super) flags: u64,
    pub(super) protection: Option<Protection>,
}

/// Why an object is neither exported nor pruned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum Protection {
    #[error("it is built in")]
    BuiltIn,
    #[error("it belongs to an agent or a mirror")]
    OfAgent,
    #[error("no file has adopted it, so it lacks the metadata external-node=true")]
    Unadopted,
    #[error("it has a token or a session")]
    PrivateQuery,
    #[error("it has no name")]
    NamelessQuery,
    #[error("a session has locked it")]
    Locked,
    #[error("it belongs to a program's lock or semaphore")]
    Program,
    #[error("a program holds a lock in its folder")]
    LockedFolder,
    #[error("it has an external-source")]
    ExternalSource,
    #[error("it may hold a secret, such as a private key or the header of a check")]
    Secret,
    #[error("it has services that the token may not read")]
    HiddenServices,
    #[error("no document can declare it")]
    Undeclarable,
}

impl Stored {
    /// Wraps an object with the ID and the modify index in `row`, its JSON in an API response.
    pub(super) fn new(object: Object, row: &Value, protection: Option<Protection>) -> Self {
        let modify_index = row["ModifyIndex"].as_u64().unwrap_or_default();
        Self { object, uuid: text(&row["ID"]).to_owned(), modify_index, flags: 0, protection }
    }

    /// Why the object is neither exported nor pruned: `protection`, or that no document can declare it (a slow test).
    pub(super) fn exemption(&self) -> Option<Protection> {
        self.protection.or_else(|| (!is_declarable(&self.object)).then_some(Protection::Undeclarable))
    }
}

/// A client that sends each request to the datacenter whose indexes apply to writes of that kind of object.
pub(super) struct Connection {
    pub(super) client: Client,
    primary: Option<String>,
    /// Whether ACLs deny reads to this tokenless client. Responses to such a client are not marked as filtered.
    pub(super) is_denied_anonymously: bool,
}

impl Connection {
    pub(super) fn new(client: Client) -> Result<Self, CommandError> {
        let primary =
            client.primary_datacenter().map_err(CommandError::context("Error finding the primary datacenter"))?;
        let is_denied_anonymously = client.block_on(client.hidden_rows(false, &[("service", "")])) == HiddenRows::All;
        Ok(Self { client, primary, is_denied_anonymously })
    }

    pub(super) fn send(&self, kind: Kind, request: Request) -> Result<Response, ClientError> {
        let is_shared = matches!(kind, Kind::Policy | Kind::Role | Kind::Entry(_));
        let primary = if is_shared { self.primary.clone() } else { None };
        self.client.send_blocking(request.queries(primary.map(|name| ("dc", name))))
    }

    pub(super) fn read(&self, kind: Kind, request: Request) -> Result<Response, ClientError> {
        let response = self.send(kind, request.query("consistent", ""))?;
        // Without a leader, the web UI's routes respond with one server's possibly stale data instead of failing.
        if response.status == 200 && response.header("x-consul-knownleader") == Some("false") {
            return Err(ClientError::Unavailable("No cluster leader".to_owned()));
        }
        Ok(response)
    }

    /// Reads a node, with or without an agent. Also returns whether ACLs hide some of its services.
    pub(super) fn node(&self, name: &str) -> Result<Option<(ExternalNode, bool)>, ClientError> {
        let response = self.read(Kind::Node, Request::get("/v1/internal/ui/node/").name(name))?.found()?;
        let decode = |response: Response| {
            Ok((ExternalNode::from_dump(&response.json()?).map_err(undecodable)?, response.is_filtered()))
        };
        response.map(decode).transpose()
    }
}

/// The path of the policy, role or query with this ID.
pub(super) fn definition_path(kind: Kind, uuid: &str) -> String {
    let collection = match kind {
        Kind::Policy => "/v1/acl/policy",
        Kind::Role => "/v1/acl/role",
        _ => "/v1/query",
    };
    if uuid.is_empty() { collection.to_owned() } else { format!("{collection}/{uuid}") }
}

pub(super) fn read(connection: &Connection, declaration: &Declaration, prunes: bool) -> Result<Cluster, CommandError> {
    let mut reader = Reader { connection, declaration, cluster: Cluster::default() };
    let mut kinds = BTreeSet::from_iter(declaration.objects.values().map(|declared| declared.object.kind));
    let declares_acls = kinds.contains(&Kind::Policy) || kinds.contains(&Kind::Role);
    kinds.extend(Kind::documents().filter(|kind| declaration.scope.owns_kind(*kind)));
    let context = |subject: &str| CommandError::context(format!("Error reading {subject}"));

    if kinds.contains(&Kind::Policy) || kinds.contains(&Kind::Role) {
        match reader.acls() {
            // ACLs are disabled, so there are none.
            Err(ClientError::Status { status: 401, .. }) if !declares_acls => {}
            result => result.map_err(context("policies and roles"))?,
        }
    }
    if kinds.contains(&Kind::Node) {
        reader.nodes().map_err(context("external nodes"))?;
    }
    if kinds.contains(&Kind::Query) {
        reader.queries().map_err(context("prepared queries"))?;
    }
    // All kinds are read, since an entry of one kind can make the servers refuse a change to another.
    if kinds.iter().any(|kind| matches!(kind, Kind::Entry(_))) {
        mesh::Kind::ALL.iter().try_for_each(|kind| reader.entries(*kind)).map_err(context("config entries"))?;
    }
    for prefix in declaration.scope.prefixes() {
        reader.keys(prefix).map_err(context(&format!("the keys under {prefix:?}")))?;
    }

    let is_prunable_acl = |stored: &Stored| {
        matches!(stored.object.kind, Kind::Policy | Kind::Role)
            && stored.protection.is_none()
            && reader.is_surplus(&stored.object)
    };
    if prunes && reader.cluster.objects.values().any(is_prunable_acl) {
        reader.cluster.users = users::read(&connection.client)
            .map_err(context("the tokens and binding rules of all datacenters, which may use what -prune deletes"))?;
    }
    Ok(reader.cluster)
}

struct Reader<'a> {
    connection: &'a Connection,
    declaration: &'a Declaration,
    cluster: Cluster,
}

impl Reader<'_> {
    /// Whether an object is in the scope of the applied directory, although no document declares it.
    fn is_surplus(&self, object: &Object) -> bool {
        self.declaration.scope.owns(object.kind, &object.name) && !self.declaration.objects.contains_key(&object.id())
    }

    fn add(&mut self, stored: Stored) {
        self.cluster.objects.insert(stored.object.id(), stored);
    }

    /// Lists the objects of one kind. If the token may not read all of them, records the kind as filtered.
    fn list(&mut self, kind: Kind, request: Request) -> Result<Vec<Value>, ClientError> {
        let (rows, is_filtered) = match self.connection.read(kind, request)?.success() {
            Err(error) if error.missing_rule().is_some() => (Vec::new(), true),
            // Consul lacks the kinds that are newer than its version.
            Err(ClientError::Status { body, .. }) if body.contains("invalid config entry kind") => (Vec::new(), false),
            response => response.and_then(|response| Ok((rows(&response)?, response.is_filtered())))?,
        };
        if is_filtered || self.connection.is_denied_anonymously {
            self.cluster.filtered_kinds.insert(kind);
        }
        Ok(rows)
    }

    fn acls(&mut self) -> Result<(), ClientError> {
        let listed = self.list(Kind::Policy, Request::get("/v1/acl/policies"))?;
        let progress = Progress::counted("reading policies", listed.len());
        for row in listed {
            let stored = self.policy(&row)?;
            self.add(stored);
            progress.inc(1);
        }
        progress.finish();

        for row in self.list(Kind::Role, Request::get("/v1/acl/roles"))? {
            self.add(Stored::new(Object::definition(Kind::Role, row.clone()), &row, None));
        }
        Ok(())
    }

    /// Completes a policy from a list, which omits the rules. Fetches them if the policy has changed or may be pruned.
    fn policy(&self, row: &Value) -> Result<Stored, ClientError> {
        let listed = Object::definition(Kind::Policy, row.clone());
        if text(&row["ID"]).parse().is_ok_and(AclPolicy::is_built_in) {
            return Ok(Stored::new(listed, row, Some(Protection::BuiltIn)));
        }
        match self.declaration.objects.get(&listed.id()).map(|declared| &declared.object) {
            Some(declared) if hash(declared).as_ref() == Some(&row["Hash"]) => {
                Ok(Stored::new(declared.clone(), row, None))
            }
            None if !self.is_surplus(&listed) => Ok(Stored::new(listed, row, None)),
            _ => {
                let request = Request::get(&definition_path(Kind::Policy, text(&row["ID"])));
                let row: Value = self.connection.read(Kind::Policy, request)?.success()?.json()?;
                Ok(Stored::new(Object::definition(Kind::Policy, row.clone()), &row, None))
            }
        }
    }

    fn nodes(&mut self) -> Result<(), ClientError> {
        let filter = format!(r#"Meta["external-node"] == "true" or not Checks.CheckID == "{SERF_HEALTH}""#);
        for row in self.list(Kind::Node, Request::get("/v1/internal/ui/nodes").query("filter", filter))? {
            let node = ExternalNode::from_dump(&row).map_err(undecodable)?;
            if node.is_of_agent() && !node.is_adopted() {
                continue;
            }
            let object = Object::node(node);
            // Deleting a node would delete its hidden services too.
            let may_hide = self.cluster.filtered_kinds.contains(&Kind::Node) && self.is_surplus(&object);
            let has_hidden =
                may_hide && self.connection.node(&object.name)?.is_some_and(|(_, is_filtered)| is_filtered);
            self.add_node(object, has_hidden);
        }

        // Looks up the remaining declared nodes, since an agent's node may already have the same name.
        for (id, declared) in self.declaration.objects.iter().filter(|(_, declared)| declared.object.kind == Kind::Node)
        {
            if !self.cluster.objects.contains_key(id)
                && let Some((node, has_hidden)) = self.connection.node(&declared.object.name)?
            {
                self.add_node(Object::node(node), has_hidden);
            }
        }
        Ok(())
    }

    fn add_node(&mut self, object: Object, has_hidden: bool) {
        let protection = object.as_node().and_then(|node| match node {
            _ if node.is_of_agent() => Some(Protection::OfAgent),
            _ if !node.is_adopted() => Some(Protection::Unadopted),
            _ if node.has_external_source() => Some(Protection::ExternalSource),
            _ if node.has_secrets() => Some(Protection::Secret),
            _ => has_hidden.then_some(Protection::HiddenServices),
        });
        self.add(Stored::new(object, &Value::Null, protection));
    }

    fn queries(&mut self) -> Result<(), ClientError> {
        for row in self.list(Kind::Query, Request::get("/v1/query"))? {
            let protection = match (text(&row["Name"]), text(&row["Template"]["Type"])) {
                // A query without a name or template has only its ID, and is deleted with its session.
                ("", "") => continue,
                _ if row["Token"] != "" || row["Session"] != "" => Some(Protection::PrivateQuery),
                (name, _) => name.is_empty().then_some(Protection::NamelessQuery),
            };
            self.add(Stored::new(Object::definition(Kind::Query, row.clone()), &row, protection));
        }
        Ok(())
    }

    fn entries(&mut self, kind: mesh::Kind) -> Result<(), ClientError> {
        for row in self.list(Kind::Entry(kind), Request::get("/v1/config/").name(kind.as_str()))? {
            let (entry, _newer_fields) = ConfigEntry::decode_known(&row).map_err(undecodable)?;
            let sources = row["Sources"].as_array().into_iter().flatten().map(|source| &source["LegacyMeta"]);
            let protection = if sources.chain([&row["Meta"]]).any(|meta| meta.get(EXTERNAL_SOURCE_KEY).is_some()) {
                Some(Protection::ExternalSource)
            } else {
                (kind == mesh::Kind::InlineCertificate).then_some(Protection::Secret)
            };
            self.add(Stored::new(Object::entry(entry), &row, protection));
        }
        Ok(())
    }

    fn keys(&mut self, prefix: &str) -> Result<(), ClientError> {
        let client = &self.connection.client;
        let response = self.connection.read(Kind::Key, Request::get("/v1/kv/").key(prefix).query("recurse", ""))?;
        let is_filtered = response.is_filtered();
        let pairs: Vec<Pair> = if response.is_missing_key() { Vec::new() } else { rows(&response.success()?)? };
        if is_filtered || client.block_on(client.hidden_rows(false, &[("key", prefix)])) != HiddenRows::None {
            self.cluster.filtered_prefixes.insert(prefix.to_owned(), pairs.is_empty());
        }
        stored_keys(pairs).for_each(|stored| self.add(stored));
        Ok(())
    }
}

/// Converts KV pairs to stored objects. Protects lock and semaphore keys, and all keys in the folder of a locked key.
pub(super) fn stored_keys(pairs: Vec<Pair>) -> impl Iterator<Item = Stored> {
    let locked = pairs.iter().filter(|pair| pair.session.is_some());
    let folders = BTreeSet::from_iter(locked.filter_map(|pair| Some(pair.key.rsplit_once('/')?.0.to_owned())));

    pairs.into_iter().map(move |Pair { key, value, flags, session, modify_index, .. }| {
        let is_in_folder = key.match_indices('/').any(|(end, _)| folders.contains(&key[..end]));
        let protection = match session {
            Some(_) => Some(Protection::Locked),
            None if matches!(flags, LOCK_FLAGS | SEMAPHORE_FLAGS) => Some(Protection::Program),
            None => is_in_folder.then_some(Protection::LockedFolder),
        };
        Stored {
            object: Object::key(key, value.unwrap_or_default()),
            uuid: String::new(),
            modify_index,
            flags,
            protection,
        }
    })
}

/// The hash that the servers show for a policy.
fn hash(policy: &Object) -> Option<Value> {
    let super::object::Content::Definition(fields) = &policy.content else { return None };
    Some(policies::normalize(fields).ok()?["Hash"].take())
}

/// Decodes a JSON list. Accepts `null`, which is how Go writes an empty list.
pub(super) fn rows<T: DeserializeOwned>(response: &Response) -> Result<Vec<T>, ClientError> {
    Ok(response.json::<Option<_>>()?.unwrap_or_default())
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn undecodable(cause: impl Display) -> ClientError {
    ClientError::Decode { address: "the agent".to_owned(), cause: cause.to_string() }
}
