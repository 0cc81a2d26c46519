//! Copies the rows of Consul that this cluster needs to serve requests. Each list is watched by its own blocking query.

use super::{BridgeError, Context, POLL_INTERVAL, RETRY_DELAY};
use crate::snapshot::listed::{RowKind, convert};
use futures_util::future::{join, join_all};
use lictor_api::http::wire::read_rfc3339;
use lictor_catalog::bridge::BridgeCommand;
use lictor_catalog::mesh::Kind;
use lictor_catalog::model::{AclPolicy, Grants};
use lictor_catalog::replication::SharedChange;
use lictor_catalog::store::Acl;
use lictor_catalog::{AclKey, AclRow, Index, PreparedQuery, Store};
use lictor_dispatch::bridge::consul::{ConsulError, escape};
use lictor_dispatch::host::{Host, sleep};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Maximum number of rows in one log entry. A row has at most 512 KiB.
const BATCH_SIZE: usize = 32;
/// The retry interval for a list that this release of Consul does not have, or has disabled.
const RARE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq)]
enum List {
    Acl(RowKind),
    Entries(Kind),
    Queries,
}

impl List {
    fn all<H: Host>(host: &H) -> Vec<Self> {
        let kinds = host.resolver().enabled().then_some([RowKind::Policy, RowKind::Role, RowKind::Token]);
        let acl = kinds.into_iter().flatten().map(Self::Acl);
        acl.chain(Kind::ALL.iter().copied().map(Self::Entries)).chain([Self::Queries]).collect()
    }

    fn path(self) -> String {
        match self {
            Self::Acl(RowKind::Policy) => "acl/policies".to_owned(),
            Self::Acl(RowKind::Role) => "acl/roles".to_owned(),
            Self::Acl(_) => "acl/tokens".to_owned(),
            Self::Entries(kind) => format!("config/{kind}"),
            Self::Queries => "query".to_owned(),
        }
    }

    /// Reads the rows of this list and their index; `None` if this release of Consul lacks the list.
    async fn read<H: Host>(
        self,
        context: &Context<'_, H>,
        index: u64,
    ) -> Result<Option<(RowKind, Vec<Value>, u64)>, ConsulError> {
        let (kind, result) = match (self, context.consul.list(&self.path(), index).await) {
            (Self::Entries(kind), Err(ConsulError::Status(_, _, text)))
                if text.contains("invalid config entry kind") =>
            {
                match kind {
                    Kind::ServiceIntentions => {
                        (RowKind::Intention, context.consul.list("connect/intentions", index).await)
                    }
                    _ => return Ok(None),
                }
            }
            (Self::Entries(_), result) => (RowKind::Entry, result),
            (Self::Acl(kind), result) => (kind, result),
            (Self::Queries, result) => (RowKind::Query, result),
        };
        result.map(|(rows, index)| Some((kind, rows, index)))
    }
}

pub(super) async fn run<H: Host>(context: &Context<'_, H>) {
    let follow = |list| ListCopier { context, list, index: 0, details: BTreeMap::new() }.run();
    join(join_all(List::all(context.host).into_iter().map(follow)), compare_roots(context)).await;
}

/// Reports when Consul has another CA root. Its API does not reveal the root's key, so only a restore can copy that.
async fn compare_roots<H: Host>(context: &Context<'_, H>) {
    const DIFFERENT: &str = "Consul has another CA root: restore a new snapshot before you move a machine or rotate \
                             again, or proxies of both sides will refuse each other";
    let mut index = 0;
    loop {
        let (roots, next) = match context.consul.get("connect/ca/roots", index).await {
            Ok(response) => response,
            Err(ConsulError::Status(_, _, text)) if text.contains("Connect must be enabled") => {
                context.report("roots", Ok(Vec::new()));
                sleep(context.host, RARE_INTERVAL).await;
                continue;
            }
            Err(error) => {
                context.report("roots", Err(error.into()));
                index = 0;
                sleep(context.host, RETRY_DELAY).await;
                continue;
            }
        };

        let own = context
            .host
            .view()
            .store
            .authority()
            .map(|root| Vec::from_iter(root.id.iter().map(|byte| format!("{byte:02x}"))).join(":"));
        let theirs = roots["ActiveRootID"].as_str().filter(|id| !id.is_empty());
        let differs = own.as_deref().zip(theirs).is_some_and(|(own, theirs)| own != theirs);
        context.report("roots", Ok(Vec::from_iter(differs.then(|| DIFFERENT.to_owned()))));

        index = next;
        sleep(context.host, RETRY_DELAY).await;
    }
}

struct ListCopier<'a, H> {
    context: &'a Context<'a, H>,
    list: List,
    index: u64,
    /// Cached fields that lists omit, by row ID and index: a policy's rules, and in old releases a token's secret.
    details: BTreeMap<(String, Option<u64>), Value>,
}

impl<H: Host> ListCopier<'_, H> {
    async fn run(mut self) {
        let mut delay = POLL_INTERVAL;
        let context = self.context;
        loop {
            let result = self.copy().await;
            if matches!(result.as_deref(), Ok([])) {
                delay = POLL_INTERVAL;
            } else {
                self.index = 0;
                delay = (delay * 2).min(2 * RETRY_DELAY);
            }
            context.report(&self.list.path(), result);
            sleep(context.host, delay).await;
        }
    }

    /// Copies the list once. Returns a message for each row that could not be copied.
    async fn copy(&mut self) -> Result<Vec<String>, BridgeError> {
        let context = self.context;
        let Some((kind, mut rows, index)) = self.list.read(context, self.index).await? else {
            context.report(&self.list.path(), Ok(Vec::new()));
            sleep(context.host, RARE_INTERVAL).await;
            return Ok(Vec::new());
        };
        match kind {
            RowKind::Policy => self.complete(&mut rows, "acl/policy", "ID", "Rules").await?,
            RowKind::Token => self.complete(&mut rows, "acl/token", "AccessorID", "SecretID").await?,
            _ => {}
        }

        let (source, errors) = context.consul.compute(|| convert(kind, &mut rows));
        // One invalid intention stops the conversion of the others.
        if let (RowKind::Intention, Some((_, cause))) = (kind, errors.first()) {
            return Ok(vec![format!("intentions are not copied: {cause}")]);
        }

        let name = |row: &Value| {
            ["Name", "AccessorID", "Kind"].into_iter().find_map(|field| row[field].as_str().map(str::to_owned))
        };
        let unreadable = Vec::from_iter(errors.iter().filter_map(|(position, _)| rows.get(*position)));
        let describe = |(row, (_, cause)): (&&Value, &(usize, String))| {
            format!("{:?} of {} is not copied: {cause}", name(row).unwrap_or_default(), self.list.path())
        };
        let mut problems = Vec::from_iter(unreadable.iter().zip(&errors).map(describe));

        // An unreadable row keeps its last copy, since that may deny something.
        let is_unreadable =
            |key: &str| unreadable.iter().any(|row| row["ID"] == key || name(row).as_deref() == Some(key));
        let own = context.host.view().store.clone();
        let changes = match self.list {
            List::Acl(kind) => acl_changes(kind, source.acl(), own.acl(), &is_unreadable, &mut problems),
            List::Entries(kind) => entry_changes(kind, &source, &own, &is_unreadable),
            List::Queries => {
                for (id, query) in differences(queries(&source), &queries(&own), &is_unreadable) {
                    context.write_in_phase(BridgeCommand::CopyQuery(id, query.map(Box::new))).await?;
                }
                Vec::new()
            }
        };

        for batch in changes.chunks(BATCH_SIZE) {
            context.write_in_phase(BridgeCommand::Copy(batch.to_vec())).await?;
        }
        self.index = index.max(1);
        Ok(problems)
    }

    async fn complete(&mut self, rows: &mut [Value], path: &str, id: &str, field: &str) -> Result<(), ConsulError> {
        let own = self.context.host.view().store.acl().clone();
        let mut used = BTreeMap::new();
        for row in rows.iter_mut().filter(|row| row.is_object() && row[field].is_null()) {
            let key = (row[id].as_str().unwrap_or_default().to_owned(), row["ModifyIndex"].as_u64());
            // A token's secret never changes, so reuse that of the copy which this cluster already has.
            let created_ms = row["CreateTime"].as_str().and_then(read_rfc3339);
            let token =
                key.0.parse().ok().and_then(|id| own.token(id)).filter(|token| Some(token.created_ms) == created_ms);
            row[field] =
                match token.map(|token| token.secret.reveal().into()).or_else(|| self.details.get(&key).cloned()) {
                    Some(known) => known,
                    None => self.context.consul.get(&format!("{path}/{}", escape(&key.0)), 0).await?.0[field].clone(),
                };

            // Cached at once: a later request may fail because its row was deleted, and the next attempt resumes from
            // here.
            self.details.insert(key.clone(), row[field].clone());
            used.insert(key, row[field].clone());
        }
        self.details = used;
        Ok(())
    }
}

/// The changes that turn `own` into `wanted`: removals first, then writes. Keys for which `is_kept` holds are skipped.
fn differences<K: Clone + Ord + ToString, V: PartialEq>(
    wanted: BTreeMap<K, V>,
    own: &BTreeMap<K, V>,
    is_kept: &dyn Fn(&str) -> bool,
) -> Vec<(K, Option<V>)> {
    let mut all = Vec::from_iter(own.keys().filter(|key| !wanted.contains_key(key)).map(|key| (key.clone(), None)));
    all.extend(wanted.into_iter().filter(|(key, row)| own.get(key) != Some(row)).map(|(key, row)| (key, Some(row))));
    all.retain(|(key, _)| !is_kept(&key.to_string()));
    all
}

/// The prepared queries without their sessions. Sessions are not copied, and Consul itself removes the queries of one
/// that ends.
fn queries(store: &Store) -> BTreeMap<Uuid, PreparedQuery> {
    let bare = |query: &PreparedQuery| PreparedQuery {
        session: None,
        create_index: Index(0),
        modify_index: Index(0),
        ..query.clone()
    };
    store.prepared_queries().map(|query| (query.id, bare(query))).collect()
}

fn entry_changes(kind: Kind, source: &Store, own: &Store, is_kept: &dyn Fn(&str) -> bool) -> Vec<SharedChange> {
    let entries = |store: &Store| {
        store.config_entries().of_kind(kind).map(|row| (row.entry.name().to_owned(), Arc::clone(&row.entry))).collect()
    };
    let change = |(name, entry): (_, Option<_>)| {
        entry.map_or_else(|| SharedChange::DeleteEntry(kind, name), SharedChange::PutEntry)
    };
    differences(entries(source), &entries(own), is_kept).into_iter().map(change).collect()
}

fn acl_changes(
    kind: RowKind,
    source: &Acl,
    own: &Acl,
    is_kept: &dyn Fn(&str) -> bool,
    problems: &mut Vec<String>,
) -> Vec<SharedChange> {
    let rows = |acl: &Acl| {
        let rows: Vec<_> = match kind {
            RowKind::Policy => acl.policies().map(|row| (row.id, AclRow::Policy(Arc::clone(row)))).collect(),
            RowKind::Role => acl.roles().map(|row| (row.id, AclRow::Role(Arc::clone(row)))).collect(),
            _ => acl.tokens().map(|row| (row.accessor, AclRow::Token(Arc::clone(row)))).collect(),
        };
        BTreeMap::from_iter(rows.into_iter().map(|(id, row)| (id, row.at(Index(0), Index(0)))))
    };
    // A row needs all its policies and roles here: without one that denies, a token would have too many permissions.
    let is_linked = |Grants { policies, roles, .. }: &Grants| {
        policies.iter().all(|id| own.policy(*id).is_some()) && roles.iter().all(|id| own.role(*id).is_some())
    };

    let stored = rows(own);
    let mut changes = Vec::new();
    for (id, row) in differences(rows(source), &stored, is_kept) {
        let grants = match &row {
            Some(AclRow::Role(role)) => Some(&role.grants),
            other => other.as_ref().and_then(AclRow::token).map(|token| &token.grants),
        };
        if !grants.is_none_or(is_linked) {
            problems.push(format!("the token or role {id} waits for the copy of a policy or role"));
            continue;
        }

        changes.extend(match (row, stored.get(&id).map(AclRow::key)) {
            (Some(row), _) => Some(SharedChange::PutAcl(row)),
            (None, Some(AclKey::Policy(id))) if AclPolicy::is_built_in(id) => None,
            (None, key) => key.map(SharedChange::DeleteAcl),
        });
    }
    changes
}
