//! The definition of a prepared query.

use crate::value::schema::SpanText;
use crate::value::{Ignored, Pairs};
use lictor_catalog::model::{Failover, FailoverTarget, ServiceQuery, Template};
use serde_json::json;
use uuid::Uuid;

schemas! {
    NoId = {"description": "An empty id.", "type": "string", "examples": [""]};
    TemplateType = {"type": "string", "enum": ["", "name_prefix_match"]};
}

bodies! {
    /// A new prepared query.
    #[schemars(example = json!({"Name": "my-web", "Service": {"Service": "web", "OnlyPassing": true}, "DNS": {"TTL": "10s"}}))]
    struct QueryDefinition requires "Service" {
        /// The leader generates the ID. It must be empty when a query is created, and is ignored when one is replaced.
        #[serde(rename = "ID")]
        #[schemars(with = "NoId")]
        id: String,
        /// The query's name, which is required unless the query belongs to a session.
        name: String,
        #[schemars(with = "Uuid")]
        session: String,
        token: String,
        template: Option<TemplateGiven>,
        service: QueryTarget,
        #[serde(rename = "DNS")]
        dns: QueryDns,
        create_index: Ignored<u64>,
        modify_index: Ignored<u64>,
        peer_name: Ignored<String>,
    }

    #[schemars(rename = "Template")]
    struct TemplateGiven {
        regexp: String,
        remove_empty_tags: bool,
        #[schemars(with = "TemplateType")]
        r#type: String,
    }

    struct QueryTarget requires "Service" {
        failover: FailoverGiven,
        #[schemars(length(min = 1))]
        service: String,
        only_passing: bool,
        #[serde(rename = "IgnoreCheckIDs")]
        ignore_check_ids: Vec<String>,
        near: String,
        /// Instances must have all of these tags, and none of those that begin with `!`.
        tags: Vec<String>,
        node_meta: Pairs,
        service_meta: Pairs,
        connect: bool,
        /// No effect, since there are no peers.
        peer: Ignored<String>,
        /// No effect, since there are no sameness groups.
        sameness_group: Ignored<String>,
    }

    /// The datacenters to try if this one has no instance.
    struct FailoverGiven {
        targets: Vec<FailoverTargetGiven>,
        datacenters: Vec<String>,
        #[schemars(range(min = 0))]
        nearest_n: i64,
    }

    struct FailoverTargetGiven {
        peer: String,
        datacenter: String,
    }

    struct QueryDns {
        #[serde(rename = "TTL")]
        #[schemars(with = "SpanText")]
        ttl: String,
    }
}

impl From<TemplateGiven> for Template {
    fn from(TemplateGiven { regexp, remove_empty_tags, r#type }: TemplateGiven) -> Self {
        Self { prefix_match: !r#type.is_empty(), regexp, remove_empty_tags }
    }
}

impl From<QueryTarget> for ServiceQuery {
    fn from(given: QueryTarget) -> Self {
        let FailoverGiven { targets, datacenters, nearest_n } = given.failover;
        let targets =
            targets.into_iter().map(|FailoverTargetGiven { peer, datacenter }| FailoverTarget { peer, datacenter });
        let nearest = u32::try_from(nearest_n).unwrap_or(u32::MAX);
        Self {
            service: given.service,
            failover: Failover { nearest, datacenters, targets: targets.collect() },
            only_passing: given.only_passing,
            ignore_checks: given.ignore_check_ids,
            near: given.near,
            tags: given.tags,
            node_meta: given.node_meta,
            service_meta: given.service_meta,
            connect: given.connect,
        }
    }
}
