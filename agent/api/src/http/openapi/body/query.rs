//! The definition of a prepared query.

use super::common::{Pairs, Returned, SpanText, Texts};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::json;
use std::borrow::Cow;
use uuid::Uuid;

/// A new prepared query.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Name": "my-web", "Service": {"Service": "web", "OnlyPassing": true}, "DNS": {"TTL": "10s"}}))]
pub struct QueryDefinition {
    /// Drawn by the leader: must be empty when a query is created, and is ignored when one is replaced.
    #[schemars(rename = "ID")]
    id: Option<NoId>,
    /// Required, unless the query belongs to a session.
    name: Option<String>,
    session: Option<Uuid>,
    token: Option<String>,
    template: Option<Template>,
    service: QueryTarget,
    #[schemars(rename = "DNS")]
    dns: Option<QueryDns>,
    #[schemars(flatten)]
    returned: Returned,
}

/// An empty id.
struct NoId;

impl JsonSchema for NoId {
    fn schema_name() -> Cow<'static, str> {
        "NoId".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"description": "An empty id.", "type": "string", "examples": [""]})
    }
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct Template {
    r#type: Option<TemplateType>,
    regexp: Option<String>,
    remove_empty_tags: Option<bool>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "snake_case")]
enum TemplateType {
    #[schemars(rename = "")]
    None,
    NamePrefixMatch,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct QueryTarget {
    #[schemars(length(min = 1))]
    service: String,
    failover: Option<FailoverGiven>,
    only_passing: Option<bool>,
    #[schemars(rename = "IgnoreCheckIDs")]
    ignore_check_ids: Option<Texts>,
    near: Option<String>,
    /// Instances must have all of these tags, and none of those that begin with `!`.
    tags: Option<Texts>,
    node_meta: Option<Pairs>,
    service_meta: Option<Pairs>,
    connect: Option<bool>,
    /// There are no peers: no effect.
    peer: Option<String>,
    /// There are no sameness groups: no effect.
    sameness_group: Option<String>,
}

/// Where to look if no instance is found here.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct FailoverGiven {
    #[schemars(range(min = 0))]
    nearest_n: Option<i64>,
    datacenters: Option<Texts>,
    targets: Option<Vec<Option<FailoverTargetGiven>>>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct FailoverTargetGiven {
    peer: Option<String>,
    datacenter: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct QueryDns {
    #[schemars(rename = "TTL")]
    ttl: Option<SpanText>,
}
