//! `migrate verify`: compares what both clusters show over HTTP. Only `-snapshot` shares code with the import, so it
//! would find a fault of the import too.

use super::saved::{self, CHECKS, INSTANCES, NODES};
use crate::cli::args::{flag_value, text};
use crate::cli::client::{self, Client, ClientError, escape};
use crate::cli::format::{self, Format};
use crate::cli::table;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_catalog::bridge::MIRROR;
use lictor_catalog::mesh::Kind;
use lictor_catalog::model::{AclPolicy, SERF_HEALTH};
use lictor_client::Request;
use lictor_migrate::SERVERS_SERVICE;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// Maximum number of differences that are printed for a table. JSON has all of them.
const SHOWN_MAX: usize = 20;

pub(super) fn arguments(command: Command) -> Command {
    let help = "Both clusters are read with the same token, which must be able to read everything. Exits with 0 if no row \
                is missing or different in lictor, 2 if one is, and 1 if they could not be compared.";
    let snapshot = text("snapshot", "FILE", "Snapshot that was restored; used to compare nodes that have left Consul");
    client::options(command.after_help(help).args([super::from_flag(), snapshot, format::flag()]))
}

/// How the rows of one kind are read and compared.
struct Table {
    name: &'static str,
    source: Source,
    /// The fields that identify a row.
    key: &'static [&'static str],
    fields: &'static [&'static str],
}

enum Source {
    List(&'static str),
    Keys,
    Instances,
    /// A list of abbreviated rows, and the path that has each in full under its key.
    Details(&'static str, &'static str),
    Roots,
    ConfigEntries,
}

const GRANTS: &[&str] = &[
    "Name",
    "SecretID",
    "Description",
    "Policies",
    "Roles",
    "ServiceIdentities",
    "NodeIdentities",
    "TemplatedPolicies",
    "Local",
    "AuthMethod",
    "ExpirationTime",
];

const TABLES: &[Table] = &[
    Table { name: "keys", source: Source::Keys, key: &["Key"], fields: &["Value", "Flags", "Session", "LockIndex"] },
    Table {
        name: NODES,
        source: Source::List("/v1/catalog/nodes"),
        key: &["Node"],
        fields: &["ID", "Address", "Meta"],
    },
    Table {
        name: INSTANCES,
        source: Source::Instances,
        key: &["Node", "ServiceID"],
        fields: &[
            "ServiceName",
            "ServiceKind",
            "ServiceTags",
            "ServiceAddress",
            "ServicePort",
            "ServiceMeta",
            "ServiceWeights",
        ],
    },
    Table {
        name: CHECKS,
        source: Source::List("/v1/health/state/any"),
        key: &["Node", "CheckID"],
        fields: &["Name", "ServiceID", "Notes", "Status"],
    },
    Table {
        name: "sessions",
        source: Source::List("/v1/session/list"),
        key: &["ID"],
        fields: &["Name", "Node", "Behavior", "TTL", "LockDelay"],
    },
    Table {
        name: "prepared queries",
        source: Source::List("/v1/query"),
        key: &["ID"],
        fields: &["Name", "Session", "Token", "Template", "Service", "DNS"],
    },
    Table {
        name: "policies",
        source: Source::Details("/v1/acl/policies", "/v1/acl/policy/"),
        key: &["ID"],
        fields: &["Name", "Description", "Rules", "Datacenters"],
    },
    Table { name: "roles", source: Source::List("/v1/acl/roles"), key: &["ID"], fields: GRANTS },
    Table { name: "tokens", source: Source::List("/v1/acl/tokens"), key: &["AccessorID"], fields: GRANTS },
    Table {
        name: "auth methods",
        source: Source::Details("/v1/acl/auth-methods", "/v1/acl/auth-method/"),
        key: &["Name"],
        fields: &["Type", "MaxTokenTTL", "TokenLocality", "Config"],
    },
    Table {
        name: "binding rules",
        source: Source::List("/v1/acl/binding-rules"),
        key: &["ID"],
        fields: &["AuthMethod", "Selector", "BindType", "BindName", "BindVars"],
    },
    Table { name: "config entries", source: Source::ConfigEntries, key: &["Kind", "Name"], fields: &["Settings"] },
    Table {
        name: "intentions",
        source: Source::List("/v1/connect/intentions"),
        key: &["SourcePeer", "SourceName", "DestinationName"],
        fields: &["Action", "Permissions", "Description"],
    },
    Table { name: "CA roots", source: Source::Roots, key: &["ID"], fields: &["RootCert"] },
];

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Comparison {
    subject: &'static str,
    equal: usize,
    only_in_lictor: usize,
    missing: Vec<String>,
    /// The names of the fields that differ, by row. Values are omitted, since they may be secrets.
    different: BTreeMap<String, Vec<&'static str>>,
    /// Client agents of lictor whose former rows are unknown.
    not_compared: Vec<String>,
}

pub(super) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let consul = super::consul(matches, environment)?;
    let consul = consul.ok_or_else(|| CommandError::usage("Give the address of a Consul agent with -from"))?;
    let lictor = environment.client(matches)?;
    check_sides(&consul, &lictor)?;

    let servers = servers(&consul).map_err(super::reading("the servers"))?;
    let saved = flag_value(matches, "snapshot").map(|path| saved::read(&path)).transpose()?;
    // Nodes that the bridge has mirrored into Consul are skipped: they are copies of lictor's rows.
    let present = nodes(&consul, "/v1/catalog/nodes", |node| node["Meta"][MIRROR].is_null());
    let present = present.map_err(super::reading("the nodes"))?;
    let agents = client_agents(&lictor).map_err(CommandError::context("Error reading the agents of lictor"))?;

    let mut comparisons = Vec::new();
    for table in TABLES {
        let what = format!("the {}", table.name);
        let mut old = table.read(&consul).map_err(super::reading(&what))?;
        old.retain(|row| table.key[0] != "Node" || row["Node"].as_str().is_none_or(|node| present.contains(node)));
        old.extend(saved.iter().flat_map(|store| saved::rows(store, table.name, &present)));
        old.retain(|row| !is_of_server(table, row, &servers));
        let new = table.read(&lictor).map_err(CommandError::context(format!("Error reading {what} of lictor")))?;
        let misses_agents = table.name == NODES && saved.is_none();
        let not_compared = if misses_agents { agents.difference(&present).cloned().collect() } else { Vec::new() };
        comparisons.push(Comparison { not_compared, ..table.compare(&old, &new) });
    }

    let (code, verdict) = if comparisons.iter().any(|table| table.missing.len() + table.different.len() > 0) {
        (2, "The clusters differ.")
    } else if comparisons.iter().any(|table| !table.not_compared.is_empty()) {
        (1, "Agents that have left Consul were not compared: give the restored snapshot with -snapshot.")
    } else {
        (0, "No row is missing or different.")
    };
    let output = match format {
        Format::Json => format::json(&comparisons),
        Format::Pretty => Output::table(pretty(&comparisons, verdict, environment.bold)),
    };
    Ok(Output { code, ..output })
}

/// The node names in the rows at `path` that `select` accepts.
fn nodes(client: &Client, path: &str, select: fn(&Value) -> bool) -> Result<BTreeSet<String>, ClientError> {
    Ok(list(client, path, &[])?
        .into_iter()
        .filter(select)
        .filter_map(|row| Some(row["Node"].as_str()?.to_owned()))
        .collect())
}

fn servers(client: &Client) -> Result<BTreeSet<String>, ClientError> {
    nodes(client, &format!("/v1/catalog/service/{SERVERS_SERVICE}"), |_| true)
}

fn client_agents(client: &Client) -> Result<BTreeSet<String>, ClientError> {
    Ok(&nodes(client, "/v1/health/state/any", |check| check["CheckID"] == SERF_HEALTH)? - &servers(client)?)
}

/// Fails unless `lictor` is a lictor cluster other than `consul`. `CONSUL_HTTP_ADDR` may still name Consul.
fn check_sides(consul: &Client, lictor: &Client) -> Result<(), CommandError> {
    const LEADER: &str = "/v1/status/leader";
    let old: String = consul.get(LEADER, &[]).map_err(super::reading("the leader"))?;
    let new: String = lictor.get(LEADER, &[]).map_err(CommandError::context("Error reading the leader of lictor"))?;
    // Consul does not have this endpoint.
    let is_consul = lictor.get::<Value>("/v1/status/servers", &[]).is_err_and(|error| error.is_not_found());
    if is_consul || (old == new && !old.is_empty()) {
        let advice = "-from must name Consul, and -http-addr or CONSUL_HTTP_ADDR lictor";
        let found = if is_consul { "The second cluster is not lictor" } else { "Both addresses lead to one cluster" };
        return Err(CommandError::Usage(format!("{found}: {advice}")));
    }
    Ok(())
}

/// Whether a row only describes a server of Consul.
fn is_of_server(table: &Table, row: &Value, servers: &BTreeSet<String>) -> bool {
    let is_own = table.key == ["Node"] || row["ServiceName"] == SERVERS_SERVICE || row["CheckID"] == SERF_HEALTH;
    is_own && row["Node"].as_str().is_some_and(|node| servers.contains(node))
}

impl Table {
    fn read(&self, client: &Client) -> Result<Vec<Value>, ClientError> {
        match self.source {
            Source::List(path) => list(client, path, &[]),
            Source::Keys => keys(client, ""),
            Source::Instances => {
                let names: BTreeMap<String, Value> = get(client, "/v1/catalog/services", &[])?.unwrap_or_default();
                let instances =
                    names.keys().map(|name| list(client, &format!("/v1/catalog/service/{}", escape(name)), &[]));
                Ok(instances.collect::<Result<Vec<_>, _>>()?.concat())
            }
            Source::Details(all, prefix) => {
                let rows = list(client, all, &[])?;
                let details = rows.iter().map(|row| get(client, &format!("{prefix}{}", escape(&self.id(row))), &[]));
                details.filter_map(Result::transpose).collect()
            }
            Source::ConfigEntries => {
                let lists = Kind::ALL.iter().map(|kind| list(client, &format!("/v1/config/{kind}"), &[]));
                Ok(lists.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().map(settings).collect())
            }
            Source::Roots => {
                let roots: Value = get(client, "/v1/connect/ca/roots", &[])?.unwrap_or_default();
                let roots = roots["Roots"].as_array().into_iter().flatten();
                Ok(roots.filter(|root| root["Active"] == true).cloned().collect())
            }
        }
    }

    fn id(&self, row: &Value) -> String {
        let part = |field: &&str| match (*field, row[field].as_str()?) {
            (_, "") => None,
            ("CheckID", MIRROR) => Some(SERF_HEALTH),
            (_, text) => Some(text),
        };
        self.key.iter().filter_map(part).collect::<Vec<_>>().join("/")
    }

    fn compare(&self, old: &[Value], new: &[Value]) -> Comparison {
        let mut new: BTreeMap<String, &Value> = new.iter().map(|row| (self.id(row), row)).collect();
        let mut comparison = Comparison { subject: self.name, ..Comparison::default() };
        for old in old {
            let id = self.id(old);
            let Some(new) = new.remove(&id) else {
                comparison.missing.push(id);
                continue;
            };
            let fields: Vec<_> = self.fields.iter().copied().filter(|field| !is_preserved(field, old, new)).collect();
            if fields.is_empty() {
                comparison.equal += 1;
            } else {
                comparison.different.insert(id, fields);
            }
        }
        Comparison { only_in_lictor: new.len(), ..comparison }
    }
}

/// Reduces a config entry to its kind, its name, and a field `Settings` with all that the servers do not generate.
fn settings(mut entry: Value) -> Value {
    let derived = (entry["Kind"] == "proxy-defaults").then_some("Protocol");
    for field in ["CreateIndex", "ModifyIndex", "Hash", "Status"].into_iter().chain(derived) {
        entry.get_mut(field).map(Value::take);
    }
    json!({"Kind": entry["Kind"], "Name": entry["Name"], "Settings": entry})
}

/// Whether the migration has preserved a field of a row, allowing for the expected differences.
fn is_preserved(field: &str, old_row: &Value, new_row: &Value) -> bool {
    let old = &old_row[field];
    let new = &new_row[field];
    let is_built_in = || old_row["ID"].as_str().and_then(|id| id.parse().ok()).is_some_and(AclPolicy::is_built_in);
    match field {
        // Consul sees the agents that have moved as failed, and their checks as they were last.
        "Status" => new == "passing" || old != "passing",
        // Consul releases the locks of the agents that have moved.
        "Session" if is_empty(old) => true,
        // Older releases of Consul omit the secret from lists.
        "SecretID" if old.is_null() => true,
        "Rules" if is_built_in() => true,
        "RootCert" => old.as_str().map(str::trim) == new.as_str().map(str::trim),
        "ID" => old.as_str().map(str::to_lowercase) == new.as_str().map(str::to_lowercase),
        "Meta" => without_agent_keys(old).eq(without_agent_keys(new)),
        _ => is_same(old, new),
    }
}

/// The metadata of a node, except what agents and the bridge set by themselves.
fn without_agent_keys(meta: &Value) -> impl Iterator<Item = (&String, &Value)> {
    meta.as_object().into_iter().flatten().filter(|(key, _)| !key.starts_with("consul-") && *key != MIRROR)
}

/// Compares JSON values. Missing and empty fields are equal, since releases differ in which ones they omit.
fn is_same(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(a), Value::Object(b)) => a.keys().chain(b.keys()).all(|key| is_same(&old[key], &new[key])),
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b)),
        _ => old == new || (is_empty(old) && is_empty(new)),
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
    }
}

/// The keys under a prefix. If they are too large for one response, they are read folder by folder.
fn keys(client: &Client, prefix: &str) -> Result<Vec<Value>, ClientError> {
    let path = format!("/v1/kv/{}", escape(prefix));
    match list(client, &path, &[("recurse", String::new())]) {
        Err(ClientError::Decode { .. }) => {}
        rows => return rows,
    }
    let names = get::<Vec<String>>(client, &path, &[("keys", String::new()), ("separator", "/".to_owned())])?;
    let mut rows = Vec::new();
    for name in names.unwrap_or_default() {
        rows.extend(if name != prefix && name.ends_with('/') {
            keys(client, &name)?
        } else {
            list(client, &format!("/v1/kv/{}", escape(&name)), &[])?
        });
    }
    Ok(rows)
}

fn list(client: &Client, path: &str, query: &client::Query) -> Result<Vec<Value>, ClientError> {
    Ok(get::<Option<Vec<Value>>>(client, path, query)?.flatten().unwrap_or_default())
}

/// Reads JSON from `path`; `None` if there are no such rows, or the feature is disabled.
fn get<T: serde::de::DeserializeOwned>(
    client: &Client,
    path: &str,
    query: &client::Query,
) -> Result<Option<T>, ClientError> {
    let response = client.send_blocking(Request::get(path).queries(query.to_vec()))?;
    match response.status {
        200 | 404 if response.is_filtered() => Err(ClientError::Option {
            option: "-token",
            problem: "it cannot read all of them; use a management token".to_owned(),
        }),
        200 => response.json().map(Some),
        401 if response.body.starts_with(b"ACL support disabled") => Ok(None),
        404 => Ok(None),
        400 | 500 if String::from_utf8_lossy(&response.body).contains("invalid config entry kind") => Ok(None),
        500 if response.body.ends_with(b"Connect must be enabled in order to use this endpoint") => Ok(None),
        _ => Err(response.into()),
    }
}

fn pretty(comparisons: &[Comparison], verdict: &str, bold: bool) -> String {
    let row = |table: &Comparison| {
        let counts = [table.equal, table.missing.len(), table.different.len(), table.only_in_lictor];
        std::iter::once(table.subject.to_owned()).chain(counts.map(|count| count.to_string())).collect()
    };
    let heads = ["Subject", "Equal", "Missing", "Different", "Only in lictor"];
    let mut text = table::render(&heads, &comparisons.iter().map(row).collect::<Vec<_>>(), bold);
    for table in comparisons {
        let missing = table.missing.iter().map(|id| format!("{id:?} is missing"));
        let different = table.different.iter().map(|(id, fields)| format!("{id:?} differs in {}", fields.join(", ")));
        let unknown = table.not_compared.iter().map(|id| format!("{id:?} is not in Consul"));
        for line in missing.chain(different).chain(unknown).take(SHOWN_MAX) {
            let _ = writeln!(text, "{}: {line}", table.subject);
        }
        if table.missing.len() + table.different.len() + table.not_compared.len() > SHOWN_MAX {
            let _ = writeln!(text, "{}: there are more; -format=json lists all", table.subject);
        }
    }
    text + verdict + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(name: &str, old: &Value, new: &Value) -> Comparison {
        let table = TABLES.iter().find(|table| table.name == name).expect("a table");
        table.compare(old.as_array().expect("rows"), new.as_array().expect("rows"))
    }

    #[test]
    fn rows_are_equal_missing_different_or_new() {
        let old = json!([{"Key": "a", "Value": null}, {"Key": "b"}, {"Key": "c", "Value": "eA==", "Flags": 1}]);
        let new = json!([{"Key": "a", "Flags": 0, "ModifyIndex": 9}, {"Key": "c", "Value": "eQ=="}, {"Key": "d"}]);
        let different = BTreeMap::from([("c".to_owned(), vec!["Value", "Flags"])]);
        let expected = Comparison {
            subject: "keys",
            equal: 1,
            only_in_lictor: 1,
            missing: vec!["b".into()],
            different,
            not_compared: Vec::new(),
        };
        assert_eq!(compare("keys", &old, &new), expected);
    }

    #[test]
    fn the_marks_of_a_mirror_are_no_difference() {
        let check = |id: &str| json!([{"Node": "n", "CheckID": id}]);
        assert_eq!(compare("checks", &check(SERF_HEALTH), &check(MIRROR)).equal, 1);
        assert_eq!(
            compare("nodes", &json!([{"Node": "n"}]), &json!([{"Node": "n", "Meta": {MIRROR: "true"}}])).equal,
            1
        );
    }

    #[test]
    fn the_intention_of_a_peer_is_another_row() {
        let intention = |peer: &str| json!({"SourcePeer": peer, "SourceName": "a", "DestinationName": "b"});
        let comparison = compare("intentions", &json!([intention("far"), intention("")]), &json!([intention("")]));
        assert_eq!(comparison.missing, ["far/a/b"]);
    }

    #[test]
    fn a_check_differs_only_if_it_stopped_passing() {
        let check = |status: &str| json!([{"Node": "n", "CheckID": "c", "Status": status}]);
        assert_eq!(compare("checks", &check("critical"), &check("passing")).equal, 1);
        assert_eq!(compare("checks", &check("passing"), &check("warning")).different["n/c"], ["Status"]);
    }
}
