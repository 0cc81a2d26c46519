//! `?lictor-buckets` on health queries: only what a load balancer needs, and only where that differs from what it has.
//!
//! Instances are hashed into 256 buckets. The client sends the tags of the buckets it has, so the server keeps no state. The
//! response has a row `Bucket` with the new tag of each one that differs, followed by its instances.

use super::Encoded;
use super::rows::{ALL_CRITICAL, are_all_critical};
use crate::call::subscription::PARTIAL;
use lictor_catalog::{Instance, Status};
use lictor_local::checks::alias;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

pub const PARAMETER: &str = "lictor-buckets";
/// Length of a bucket's tag in hex digits: the bucket's number, followed by a hash of its instances.
const TAG_SIZE: usize = 12;
const SLOW_START: &str = "lictor-slow-start";

/// The check id and status that stand for an instance's failure. Proxies only distinguish maintenance from other checks.
fn failure(instance: &Instance) -> Option<(&'static str, &'static str)> {
    let id = if instance.checks.iter().any(|check| check.id.is_maintenance() || alias::follows_maintenance(check)) {
        lictor_catalog::model::NODE_MAINTENANCE
    } else {
        ""
    };
    Some(instance.status()).filter(|status| *status != Status::Passing).map(|status| (id, status.as_str()))
}

fn row(instance @ Instance { node, service, .. }: &Instance, datacenter: &str) -> Value {
    let is_wan = |name: &str| name.starts_with("wan");
    let of_node: BTreeMap<_, _> = node.tagged_addresses.iter().filter(|(name, _)| is_wan(name)).collect();
    let of_service = service.tagged_addresses.iter().filter(|(name, _)| is_wan(name));
    let of_service: BTreeMap<_, _> =
        of_service.map(|(name, at)| (name, json!({"Address": at.address, "Port": at.port}))).collect();

    let mut row = json!({
        "Node": {"Address": node.address, "Datacenter": datacenter, "TaggedAddresses": of_node},
        "Service": {
            "Address": service.address, "Port": service.port, "TaggedAddresses": of_service,
            "Weights": {"Passing": service.weights.passing, "Warning": service.weights.warning},
        },
    });

    if let Some(duration) = service.meta.get(SLOW_START) {
        row["Service"]["Meta"] = json!({SLOW_START: duration});
    }
    if let Some(locality) = &service.extension.locality {
        row["Service"]["Locality"] = json!({"Zone": locality.zone});
    }
    if !service.extension.ports.is_empty() {
        row["Service"]["Ports"] =
            service.extension.ports.iter().map(|named| json!({"Name": named.name, "Port": named.port})).collect();
    }
    if let Some((id, status)) = failure(instance) {
        row["Checks"] = json!([{"CheckID": id, "Status": status}]);
    }
    if instance.is_retained() {
        row["Retained"] = json!([]);
    }
    row
}

/// Hashes everything that [`row`] shows of an instance.
fn hash_row(instance @ Instance { node, service, .. }: &Instance, hasher: &mut DefaultHasher) {
    node.address.hash(hasher);
    node.tagged_addresses.hash(hasher);
    service.address.hash(hasher);
    service.port.hash(hasher);
    failure(instance).hash(hasher);
    instance.is_retained().hash(hasher);
    service.weights.passing.hash(hasher);
    service.weights.warning.hash(hasher);
    service.meta.get(SLOW_START).hash(hasher);
    for (name, tagged) in &service.tagged_addresses {
        (name, &tagged.address, tagged.port).hash(hasher);
    }
    for named in &service.extension.ports {
        (&named.name, named.port).hash(hasher);
    }
    service.extension.locality.as_ref().map(|locality| &locality.zone).hash(hasher);
}

fn split(tags: &str) -> impl Iterator<Item = &[u8]> {
    tags.as_bytes().as_chunks::<TAG_SIZE>().0.iter().map(|tag| &tag[..])
}

pub(super) fn encode(instances: &[Instance], tags: &str, datacenter: &str) -> Encoded {
    let known =
        split(tags).filter_map(|tag| Some((u8::from_str_radix(str::from_utf8(&tag[..2]).ok()?, 16).ok()?, tag)));
    let known: BTreeMap<_, _> = known.collect();

    let mut buckets: BTreeMap<u8, (DefaultHasher, Vec<_>)> =
        known.keys().map(|number| (*number, Default::default())).collect();
    for instance @ Instance { node, service, .. } in instances {
        let mut hasher = DefaultHasher::new();
        (&*node.name, &*service.id).hash(&mut hasher);
        let (hasher, members) = buckets.entry(hasher.finish() as u8).or_default();
        hash_row(instance, hasher);
        members.push(instance);
    }

    let mut rows = Vec::new();
    for (number, (hasher, members)) in buckets {
        let tag = format!("{number:02x}{}", digest(&hasher));
        if known.get(&number) != Some(&tag.as_bytes()) {
            rows.push(json!({"Bucket": tag}).to_string());
            rows.extend(members.into_iter().map(|instance| row(instance, datacenter).to_string()));
        }
    }

    let headers: &[_] =
        if are_all_critical(instances) { &[(PARTIAL, "true"), (ALL_CRITICAL, "true")] } else { &[(PARTIAL, "true")] };
    Encoded { headers, ..Encoded::json(format!("[{}]", rows.join(",")).into_bytes()) }
}

fn digest(hasher: &DefaultHasher) -> String {
    format!("{:010x}", hasher.finish() >> 24)
}

/// Whether a client that has sent these bucket tags has any instance after applying this response.
pub fn has_instances(tags: &str, response: &[u8]) -> bool {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Head<'a> {
        bucket: &'a str,
    }
    // A row that is not a bucket header is an instance.
    let Ok(emptied) = serde_json::from_slice::<Vec<Head<'_>>>(response) else { return true };
    let empty = digest(&DefaultHasher::new());
    let mut filled = split(tags).filter(|tag| !tag.ends_with(empty.as_bytes()));
    filled.any(|tag| !emptied.iter().any(|head| head.bucket.as_bytes().starts_with(&tag[..2])))
}

/// Applies the buckets of a later, partial response to a complete one. `None` unless both have buckets.
pub fn merge(whole: &[u8], changes: &[u8]) -> Option<Vec<u8>> {
    // The start of a bucket header. It cannot occur inside a JSON string, where its quotes would be escaped.
    const START: &str = r#"{"Bucket":""#;
    let mut buckets = BTreeMap::new();
    for body in [whole, changes] {
        let mut parts = str::from_utf8(body).ok()?.strip_prefix('[')?.strip_suffix(']')?.split(START);
        parts.next().filter(|before| before.is_empty())?;
        buckets.extend(parts.map(|part| (part.get(..2), part.trim_end_matches(','))));
    }
    let rows: Vec<_> = buckets.into_values().map(|part| [START, part].concat()).collect();
    Some(format!("[{}]", rows.join(",")).into_bytes())
}
