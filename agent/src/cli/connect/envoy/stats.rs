//! The tags and sinks of Envoy's metrics. The tags are Consul's, since dashboards select by them.

use super::bootstrap::type_url;
use super::{Error, endpoint};
use serde_json::{Value, json};

/// A regular expression for one dot-separated label of a name.
const LABEL: &str = "[^.]+";

/// The parts of a cluster's name, `[hash~][subset.]service.namespace.[partition.]datacenter.routing.domain`, each with
/// the patterns before and after its label.
const PARTS: [(&str, &str, &str); 8] = [
    ("custom_hash", "(?:", "~)?"),
    ("service_subset", "(?:", r"\.)?"),
    ("service", "", r"\."),
    ("namespace", "", r"\."),
    ("partition", "(?:", r"\.)?"),
    ("datacenter", "", r"\."),
    ("routing_type", "", r"\."),
    ("trust_domain", "", r"\."),
];

const UPSTREAM_TAGS: [(&str, &str); 5] = [
    ("service", r"(?:_peered)?\.(([^.]+)(?:\.[^.]+)?(?:\.[^.]+)?\.[^.]+\.)"),
    ("datacenter", r"\.([^.]+(?:\.[^.]+)?(?:\.[^.]+)?\.([^.]+)\.)"),
    ("peer", r"_peered\.([^.]+(?:\.[^.]+)?\.([^.]+)\.)"),
    ("namespace", r"(?:_peered)?\.([^.]+(?:\.([^.]+))?(?:\.[^.]+)?\.[^.]+\.)"),
    ("partition", r"\.([^.]+(?:\.[^.]+)?(?:\.([^.]+))?\.[^.]+\.)"),
];

/// The regex that extracts `tag` from a cluster's name. Envoy removes group 1 from the name; group 2 is the value.
fn cluster_pattern(tag: &str) -> String {
    let mut pattern = if tag.ends_with("target") { "((" } else { "(" }.to_owned();
    for (part, before, after) in PARTS {
        let label = match (part, tag) {
            _ if part == tag => format!("({LABEL})"),
            ("datacenter", "target") | ("trust_domain", "full_target") => format!("{LABEL})"),
            // Without matching `internal` literally, a partition could not be distinguished from a subset.
            ("routing_type", "partition" | "datacenter") => "internal[^.]*".to_owned(),
            _ => LABEL.to_owned(),
        };
        pattern.extend([before, &label, after]);
    }
    pattern + r"consul\.)"
}

/// The tag specifiers for Envoy's metrics. `fixed` are additional tags of the form `name=value`.
pub(super) fn tags(fixed: &[String], service: &str, datacenter: &str, with_deprecated: bool) -> Vec<Value> {
    let fixed: Vec<_> = fixed.iter().map(|tag| tag.split_once('=').unwrap_or((tag, "1"))).collect();
    let mut tags: Vec<_> = fixed.iter().map(|(name, value)| json!({"tag_name": name, "fixed_value": value})).collect();

    let mut extract = |name: String, regex: String| tags.push(json!({"tag_name": name, "regex": regex}));
    let names = PARTS.map(|(name, ..)| name).into_iter().chain(["target", "full_target"]);
    for name in names.clone() {
        extract(format!("consul.destination.{name}"), format!(r"^cluster\.(?:passthrough~)?{}", cluster_pattern(name)));
        if name == "datacenter" {
            let peer = r"^cluster\.([^.]+\.(?:[^.]+\.)?([^.]+)\.external\.[^.]+\.consul\.)";
            extract("consul.destination.peer".to_owned(), peer.to_owned());
        }
    }
    for (name, pattern) in UPSTREAM_TAGS {
        extract(format!("consul.upstream.{name}"), format!(r"^(?:tcp|http)\.upstream{pattern}"));
    }
    for name in names.filter(|name| with_deprecated && *name != "partition") {
        extract(format!("consul.{name}"), format!(r"^cluster\.{}", cluster_pattern(name)));
    }

    let own = [
        ("local_cluster", service),
        ("consul.source.service", service),
        ("consul.source.namespace", "default"),
        ("consul.source.partition", "default"),
        ("consul.source.datacenter", datacenter),
    ];
    // Envoy refuses two tags with one name, and a tag without a value.
    let own = own.into_iter().filter(|(name, value)| !value.is_empty() && fixed.iter().all(|tag| tag.0 != *name));
    tags.extend(own.map(|(name, value)| json!({"tag_name": name, "fixed_value": value})));
    tags
}

/// The metric sinks for these URLs: `udp://HOST:PORT` or `unix://PATH`. A URL may be `$VARIABLE` or have `${HOST_IP}`.
pub(super) fn sinks(statsd: &str, dogstatsd: &str, env: fn(&str) -> Option<String>) -> Result<Vec<Value>, Error> {
    let sinks = [
        (statsd, "envoy.stat_sinks.statsd", "envoy.config.metrics.v3.StatsdSink"),
        (dogstatsd, "envoy.stat_sinks.dog_statsd", "envoy.config.metrics.v3.DogStatsdSink"),
    ];
    let sinks = sinks.into_iter().filter(|(url, ..)| !url.is_empty()).map(|(url, sink, message)| {
        let url = match url.strip_prefix('$') {
            Some(variable) => env(variable).unwrap_or_default(),
            None => url.replace("${HOST_IP}", &env("HOST_IP").unwrap_or_default()),
        };
        let address = match url.split_once("://").unwrap_or_default() {
            ("udp", address) => endpoint::socket(endpoint::resolve(address)?),
            ("unix", path) => json!({"pipe": {"path": path}}),
            (scheme, _) => return Err(Error::Sink { scheme: scheme.to_owned(), sink }),
        };
        Ok(json!({"name": sink, "typedConfig": {"@type": type_url(message), "address": address}}))
    });
    sinks.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_extracted_from_the_name_of_a_cluster() {
        let extracted = |tag| {
            let regex = regex_lite::Regex::new(&format!("^{}", cluster_pattern(tag))).unwrap();
            regex.captures("f00~v1.api.default.dc1.internal.td.consul.upstream_rq_total").unwrap()[2].to_owned()
        };
        let tags = ["custom_hash", "service_subset", "service", "datacenter", "trust_domain", "target"];
        assert_eq!(tags.map(extracted), ["f00", "v1", "api", "dc1", "td", "f00~v1.api.default.dc1"]);
    }

    #[test]
    fn a_sink_may_come_from_the_environment() {
        let env = |name: &str| Some(if name == "HOST_IP" { "10.0.0.1" } else { "unix:///s" }.to_owned());
        let sinks = sinks("udp://${HOST_IP}:8125", "$SINK", env).unwrap();
        assert_eq!(sinks[0]["typedConfig"]["address"]["socket_address"]["address"], "10.0.0.1");
        assert_eq!(sinks[1]["typedConfig"]["address"]["pipe"]["path"], "/s");
    }
}
