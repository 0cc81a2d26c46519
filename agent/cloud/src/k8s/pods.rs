//! `provider=k8s`: running, ready pods of one namespace.

use super::{access, error_code};
use crate::api::{Api, Page, pages};
use crate::{Arguments, Error};
use lictor_base::boolean::parse_bool;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

const API: Api = Api { name: "the Kubernetes API", permissions: "listing the namespace's pods", error_code };
/// Names the gossip port of a pod, by number or by the name of a container port.
const PORT_ANNOTATION: &str = "consul.hashicorp.com/auto-join-port";

#[derive(Deserialize)]
struct PodList {
    #[serde(default)]
    metadata: Metadata,
    items: Option<Vec<Pod>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    annotations: BTreeMap<String, String>,
    r#continue: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pod {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    ports: Vec<Port>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Port {
    name: String,
    container_port: u16,
    host_port: u16,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
    conditions: Vec<Condition>,
    #[serde(rename = "podIP")]
    pod_ip: String,
    #[serde(rename = "hostIP")]
    host_ip: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

impl Pod {
    /// `None` if the pod is not ready, or lacks the address or the annotated port.
    fn address(&self, host_network: bool) -> Option<String> {
        let Status { phase, conditions, pod_ip, host_ip } = &self.status;
        if phase != "Running" || conditions.iter().any(|it| it.r#type == "Ready" && it.status != "True") {
            return None;
        }
        let ip: IpAddr = if host_network { host_ip } else { pod_ip }.parse().ok()?;
        let Some(annotation) = self.metadata.annotations.get(PORT_ANNOTATION).filter(|port| !port.is_empty()) else {
            return Some(ip.to_string());
        };
        let ports = self.spec.containers.iter().flat_map(|container| &container.ports);
        let named = ports.filter(|port| port.name == *annotation);
        let number =
            named.map(|port| if host_network { port.host_port } else { port.container_port }).find(|n| *n != 0);
        Some(SocketAddr::new(ip, number.or_else(|| annotation.parse().ok())?).to_string())
    }
}

pub(crate) async fn discover(arguments: &Arguments) -> Result<Vec<String>, Error> {
    let host_network = arguments.get("host_network").map_or(Some(false), parse_bool);
    let host_network = host_network.ok_or(Error::Argument("host_network must be true or false"))?;
    let connection = &access::find(arguments.get("kubeconfig")).await?.connect().await?;
    let path = &["api", "v1", "namespaces", arguments.get("namespace").unwrap_or("default"), "pods"];
    pages(|token| async move {
        let query = [
            ("labelSelector", arguments.get("label_selector")),
            ("fieldSelector", arguments.get("field_selector")),
            ("limit", Some("250")),
            ("continue", token.as_deref()),
        ];
        let list: PodList = API.decode(&connection.get(API, path, &query).await?)?;
        let items = list.items.iter().flatten().filter_map(|pod| pod.address(host_network)).collect();
        Ok(Page { items, next: list.metadata.r#continue })
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_ready_pod_has_the_address_and_port_of_its_network() {
        let ports = json!([{"name": "serf", "containerPort": 1, "hostPort": 2}, {"name": "inner", "containerPort": 3}]);
        for (annotation, ready, host_network, expected) in [
            ("", "True", false, Some("fd00::1")),
            ("", "False", false, None),
            ("", "True", true, Some("10.0.0.1")),
            ("serf", "True", false, Some("[fd00::1]:1")),
            ("serf", "True", true, Some("10.0.0.1:2")),
            ("inner", "True", true, None),
            ("9301", "True", true, Some("10.0.0.1:9301")),
        ] {
            let pod = json!({"metadata": {"annotations": {PORT_ANNOTATION: annotation}},
                "spec": {"containers": [{"ports": ports}]},
                "status": {"phase": "Running", "podIP": "fd00::1", "hostIP": "10.0.0.1",
                           "conditions": [{"type": "Ready", "status": ready}]}});
            let address = Pod::deserialize(&pod).expect("a pod").address(host_network);
            assert_eq!(address.as_deref(), expected, "{pod}");
        }
    }
}
