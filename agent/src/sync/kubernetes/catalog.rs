//! Reads and writes the catalog node on which the sync registers all its instances.

use super::Settings;
use super::cluster::ClusterId;
use super::instances::SOURCE;
use super::mirror::{CHECK_TYPE, Row, on_check};
use lictor_catalog::Status;
use lictor_client::bodies::catalog::{CheckGiven, Probe, ProbeExtra};
use lictor_client::rows::{Check, NodeServices, TxnOutcome, nullable};
use lictor_client::{Agent, ClientError, Request};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) const SESSION_NAME: &str = "lictor sync kubernetes";
/// The ID of the check that passes while a sync has a session.
const SESSION_CHECK: &str = "kubernetes-sync";

#[derive(Debug, thiserror::Error)]
pub(crate) enum CatalogError {
    #[error("{}", .0.message_with_missing_rule())]
    Request(#[from] ClientError),
    #[error("the node {0} was not created by a Kubernetes sync: choose another -node-name")]
    ForeignNode(String),
    #[error(
        "the node {0} belongs to another Kubernetes cluster: give each cluster its own -node-name. If that cluster is \
         gone, or is this one, register the node again with only the meta external-source"
    )]
    OtherCluster(String),
    #[error(
        "the node {0} belongs to a Kubernetes cluster that this sync cannot compare with its own: allow it to get the \
         namespace kube-system and to watch the services of default, or choose another -node-name"
    )]
    UnknownCluster(String),
    #[error("the node {0} was removed, or the token may not read it")]
    NoNode(String),
    #[error("the node cannot be written: {0}")]
    Refused(String),
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    node: String,
    address: String,
    #[serde(default, deserialize_with = "nullable")]
    meta: BTreeMap<String, String>,
    /// The node's remaining fields, which are written back unchanged. They include the index for check-and-set.
    #[serde(flatten)]
    other_fields: BTreeMap<String, Value>,
}

pub(super) struct Catalog<'a, A> {
    pub(super) client: &'a A,
    pub(super) settings: &'a Settings,
    /// The lock's sequencer (a fencing token), once held. With it, the servers refuse a former holder's writes.
    pub(super) sequencer: Option<&'a str>,
}

impl<A: Agent> Catalog<'_, A> {
    /// Creates the node, or takes it over from consul-k8s, unless it belongs to another cluster.
    /// `former` is an ID that `cluster` is known to have had.
    pub(super) async fn claim(&self, cluster: &ClusterId, former: &ClusterId) -> Result<(), CatalogError> {
        let name = &self.settings.node;
        let (found, _) = self.get::<Option<NodeServices<IgnoredAny, Node>>>("/v1/catalog/node-services/").await?;
        let found = found.and_then(|found| found.node);
        let is_new = found.is_none();
        let mut node = found.unwrap_or_else(|| Node {
            node: name.clone(),
            address: "127.0.0.1".to_owned(),
            meta: [(SOURCE.0.to_owned(), SOURCE.1.to_owned())].into(),
            other_fields: BTreeMap::new(),
        });

        if node.meta.get(SOURCE.0).is_none_or(|source| source != SOURCE.1) {
            return Err(CatalogError::ForeignNode(name.clone()));
        }
        let owner = ClusterId::from_meta(&node.meta);
        match cluster.matches(&owner).max(former.matches(&owner)) {
            Some(true) => cluster.write_to(&mut node.meta),
            Some(false) => return Err(CatalogError::OtherCluster(name.clone())),
            None => return Err(CatalogError::UnknownCluster(name.clone())),
        }

        if !is_new && ClusterId::from_meta(&node.meta) == owner {
            return Ok(());
        }
        self.write_one(json!({"Node": {"Verb": "cas", "Node": node}}).to_string()).await
    }

    /// Reads the node's instances, and whether ACLs hid some. Also creates or deletes the node's session check.
    pub(super) async fn refresh(&self) -> Result<(BTreeMap<String, Row>, bool), CatalogError> {
        let (found, is_filtered) =
            self.get::<Option<NodeServices<Vec<Row>, Node>>>("/v1/catalog/node-services/").await?;
        let found = found.filter(|found| found.node.is_some());
        let rows = found.ok_or_else(|| CatalogError::NoNode(self.settings.node.clone()))?.services;
        let mut rows: BTreeMap<_, _> = rows.into_iter().flatten().map(|row| (row.id.clone(), row)).collect();

        let mut own_passes = None;
        for Check { id, service, kind, status, .. } in self.get::<Vec<Check>>("/v1/health/node/").await?.0 {
            if *id == *SESSION_CHECK {
                own_passes = Some(status == Status::Passing);
            } else if kind == CHECK_TYPE
                && let Some(row) = rows.get_mut(&service.to_lowercase())
            {
                row.checks.push((id.to_string(), status == Status::Passing));
            }
        }

        let is_wanted = self.settings.critical_when_stopped;
        if own_passes != is_wanted.then_some(true) {
            let extra = ProbeExtra { session_name: SESSION_NAME.to_owned(), ..ProbeExtra::default() };
            let check = CheckGiven {
                node: self.settings.node.clone(),
                check_id: SESSION_CHECK.to_owned(),
                name: "Kubernetes sync".to_owned(),
                status: "passing".to_owned(),
                r#type: "session".to_owned(),
                definition: Some(Probe { extra, ..Probe::default() }),
                ..CheckGiven::default()
            };
            self.write_one(on_check(if is_wanted { "set" } else { "delete" }, check)).await?;
        }
        Ok((rows, is_filtered))
    }

    /// Sends a transaction. Returns its errors by operation index; if there are none, it was applied.
    pub(super) async fn write(&self, operations: &[&str]) -> Result<BTreeMap<usize, String>, CatalogError> {
        let fence = self.sequencer.map(|sequencer| ("sequencer", sequencer.to_owned()));
        let body = format!("[{}]", operations.join(",")).into_bytes();
        let response = self.client.send(Request::put("/v1/txn").queries(fence).body(body)).await?;
        match (response.status, response.json()) {
            (200, Ok(_)) => Ok(BTreeMap::new()),
            (409, Ok(TxnOutcome { errors })) if errors.iter().any(|error| error.op_index < operations.len()) => {
                Ok(errors.into_iter().map(|error| (error.op_index, error.what)).collect())
            }
            _ => Err(ClientError::from(response).into()),
        }
    }

    async fn write_one(&self, operation: String) -> Result<(), CatalogError> {
        self.write(&[&operation]).await?.pop_first().map_or(Ok(()), |(_, error)| Err(CatalogError::Refused(error)))
    }

    /// Reads the sync's node from the endpoint `path`. Also returns whether ACLs filtered the result.
    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<(T, bool), ClientError> {
        let request = Request::get(path).key(&self.settings.node).query("consistent", "");
        let response = self.client.send(request).await?.success()?;
        Ok((response.json()?, response.is_filtered()))
    }
}
