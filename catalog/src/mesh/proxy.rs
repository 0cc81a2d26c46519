//! The `Proxy` block of a registration. [`Service::proxy`] holds it as JSON text.

use super::document::or;
use super::{Invalid, Opaque, UpstreamConfig, WILDCARD};
use crate::model::{Service, ServiceKind};
use lictor_notation::weak;
use serde_json::Value;
use std::collections::BTreeSet;

document! {
    /// The settings of a proxy or a gateway.
    Proxy {
        envoy_extensions: Vec<EnvoyExtension> = "EnvoyExtensions" omitempty,
        destination_service_name: String = "DestinationServiceName" omitempty,
        destination_service_id: String = "DestinationServiceID" omitempty,
        local_service_address: String = "LocalServiceAddress" omitempty,
        local_service_port: u16 = "LocalServicePort" omitempty,
        local_service_socket_path: String = "LocalServiceSocketPath" omitempty,
        mode: String = "Mode" omitempty,
        config: Opaque = "Config" omitempty,
        upstreams: Vec<Upstream> = "Upstreams" omitempty,
        mesh_gateway: MeshGateway = "MeshGateway",
        expose: Expose = "Expose",
        transparent_proxy: TransparentProxy = "TransparentProxy" omitempty,
        access_logs: AccessLogs = "AccessLogs" omitempty,
        /// Set by the proxy's agent while `Expose.Checks` is in effect.
        exposed_checks: Option<ExposedChecks> = "ExposedChecks" omitempty,
    }

    /// The listeners through which an agent runs the checks of a proxy's service.
    ExposedChecks {
        /// Besides loopback addresses, only this one may connect.
        agent_address: String = "AgentAddress",
        paths: Vec<ExposePath> = "Paths" omitempty,
    }

    /// A local listener for another service.
    Upstream {
        /// `service` or `prepared_query`.
        destination_type: String = "DestinationType",
        destination_peer: String = "DestinationPeer" omitempty,
        destination_name: String = "DestinationName",
        datacenter: String = "Datacenter" omitempty,
        local_bind_address: String = "LocalBindAddress" omitempty,
        local_bind_port: u16 = "LocalBindPort" omitempty,
        local_bind_socket_path: String = "LocalBindSocketPath" omitempty,
        local_bind_socket_mode: String = "LocalBindSocketMode" omitempty,
        config: Opaque = "Config" omitempty,
        mesh_gateway: MeshGateway = "MeshGateway",
    }

    /// How other datacenters are reached.
    MeshGateway {
        mode: String = "Mode" omitempty,
    }

    /// Settings of the mode `transparent`.
    TransparentProxy {
        outbound_listener_port: u16 = "OutboundListenerPort" omitempty,
        dialed_directly: bool = "DialedDirectly" omitempty,
    }

    /// Paths of the service that are served without mutual TLS.
    Expose {
        checks: bool = "Checks" omitempty,
        paths: Vec<ExposePath> = "Paths" omitempty,
    }

    /// One exposed path.
    ExposePath {
        listener_port: u16 = "ListenerPort" omitempty,
        path: String = "Path" omitempty,
        local_path_port: u16 = "LocalPathPort" omitempty,
        protocol: String = "Protocol" omitempty,
        parsed_from_check: bool = "ParsedFromCheck" omitempty,
    }

    /// Envoy's access log.
    AccessLogs {
        enabled: bool = "Enabled" omitempty,
        disable_listener_logs: bool = "DisableListenerLogs" omitempty,
        /// `stdout`, `stderr` or `file`.
        sink: String = "Type" omitempty,
        path: String = "Path" omitempty,
        json_format: String = "JSONFormat" omitempty,
        text_format: String = "TextFormat" omitempty,
    }

    /// One of Consul's extensions of Envoy's configuration.
    EnvoyExtension {
        name: String = "Name",
        required: bool = "Required",
        arguments: Opaque = "Arguments",
        consul_version: String = "ConsulVersion",
        envoy_version: String = "EnvoyVersion",
    }
}

impl Proxy {
    /// Decodes the block in any spelling. Unknown keys are ignored.
    ///
    /// # Errors
    /// The first value that has a wrong type.
    pub fn decode(value: &Value) -> Result<Self, weak::Error> {
        weak::decode(value).map(|(proxy, _)| proxy)
    }

    /// Sets the type of untyped upstreams to `service`. Agent registrations do this; catalog registrations do not.
    #[must_use]
    pub fn with_upstream_types(mut self) -> Self {
        for upstream in self.upstreams.iter_mut().filter(|upstream| upstream.destination_type.is_empty()) {
            Upstream::SERVICE.clone_into(&mut upstream.destination_type);
        }
        self
    }

    /// The settings of a proxy or a gateway. `None` for other services, and if the text does not decode: earlier
    /// releases stored any object.
    pub fn of(service: &Service) -> Option<Self> {
        if service.kind == ServiceKind::Typical {
            return None;
        }
        Self::decode(&serde_json::from_str(or(&service.proxy, "{}")).ok()?).ok()
    }

    /// The service that a `connect-proxy` stands for. The rest of the block need not decode.
    pub fn destination_of(service: &Service) -> Option<String> {
        #[derive(Default, serde::Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Destination {
            destination_service_name: String,
        }
        if service.kind != ServiceKind::ConnectProxy {
            return None;
        }
        let (found, _): (Destination, _) = weak::decode(&serde_json::from_str(&service.proxy).ok()?).ok()?;
        Some(found.destination_service_name).filter(|name| !name.is_empty())
    }

    /// The text for [`Service::proxy`].
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("the keys of documents are strings")
    }

    /// The validation errors of these settings, for a service of this kind.
    pub fn problems(&self, kind: ServiceKind) -> Vec<String> {
        let mut problems = Vec::new();
        if kind != ServiceKind::ConnectProxy {
            if !self.destination_service_name.is_empty() {
                let kind = kind.as_str();
                problems.push(format!("The Proxy.DestinationServiceName configuration is invalid for a {kind}"));
            }
            return problems;
        }

        if self.destination_service_name == WILDCARD {
            problems.push("Proxy.DestinationServiceName must not be a wildcard for Connect proxy services".to_owned());
        }

        let mut destinations = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for upstream in &self.upstreams {
            let Upstream { destination_type, destination_name, destination_peer, datacenter, .. } = upstream;
            let address = upstream.bind_address();
            if let Err(invalid) = upstream.validate() {
                problems.push(invalid.0);
            } else if !destinations.insert((destination_type, destination_name, destination_peer, datacenter)) {
                problems.push(format!(
                    "upstreams cannot contain duplicates of [type={destination_type:?}, name={destination_name:?}, \
                     partition=\"\", namespace=\"\", peer={destination_peer:?}, datacenter={datacenter:?}]"
                ));
            } else if !addresses.insert(address.clone()) {
                problems.push(format!(
                    "upstreams cannot contain duplicates by local bind address and port or unix path; {address:?} is specified twice"
                ));
            }
        }

        problems.extend(self.access_logs.validate().err().map(|invalid| format!("Proxy.AccessLogs: {invalid}")));
        problems
    }
}

impl Upstream {
    /// The default [`Self::destination_type`].
    pub const SERVICE: &str = "service";

    /// Whether it names a service, and not a prepared query.
    pub fn is_service(&self) -> bool {
        or(&self.destination_type, Self::SERVICE) == Self::SERVICE
    }

    /// The known keys of its `Config`.
    ///
    /// # Errors
    /// The first value that has a wrong type.
    pub fn settings(&self) -> Result<UpstreamConfig, weak::Error> {
        weak::decode(&Value::from_iter(self.config.clone())).map(|(settings, _)| settings)
    }

    fn bind_address(&self) -> String {
        match self.local_bind_port {
            0 => self.local_bind_socket_path.clone(),
            port => format!("{}:{port}", or(&self.local_bind_address, "127.0.0.1")),
        }
    }

    fn validate(&self) -> Result<(), Invalid> {
        let Self { destination_type, destination_name: name, destination_peer: peer, datacenter, .. } = self;
        ensure!(
            self.is_service() || destination_type == "prepared_query",
            "unknown upstream destination type: {destination_type:?}"
        );
        ensure!(!name.is_empty(), "upstream destination name cannot be empty");
        ensure!(name != WILDCARD, "upstream destination name cannot be a wildcard");
        ensure!(
            peer.is_empty() || datacenter.is_empty(),
            "upstream cannot specify both destination peer and datacenter"
        );

        let port = self.local_bind_port != 0;
        let path = !self.local_bind_socket_path.is_empty();
        ensure!(port || path, "upstream local bind port or local socket path must be defined and nonzero");
        ensure!(
            !(port && path),
            "only one of upstream local bind port or local socket path can be defined and nonzero"
        );
        Ok(())
    }
}

impl EnvoyExtension {
    /// Whether a proxy that cannot apply it must deny traffic.
    pub fn may_restrict(&self) -> bool {
        self.required
            || !matches!(
                &*self.name,
                "builtin/aws/lambda" | "builtin/otel-access-logging" | "builtin/property-override"
            )
    }

    /// Whether the extension applies only to sidecar proxies, and not to gateways.
    pub fn is_for_sidecars(&self) -> bool {
        match self.arguments.iter().find(|(key, _)| lictor_notation::same(key, "ProxyType")) {
            Some((_, kind)) => kind == ServiceKind::ConnectProxy.as_str(),
            None => matches!(&*self.name, "builtin/ext-authz" | "builtin/lua" | "builtin/wasm"),
        }
    }
}

impl AccessLogs {
    pub(super) fn validate(&self) -> Result<(), Invalid> {
        let Self { sink, path, json_format, text_format, .. } = self;
        ensure!(matches!(&**sink, "" | "stdout" | "stderr" | "file"), "invalid access log type: {sink}");
        ensure!(sink != "file" || !path.is_empty(), "path must be specified when using file type access logs");
        ensure!(
            json_format.is_empty() || text_format.is_empty(),
            "cannot specify both access log JSONFormat and TextFormat"
        );
        ensure!(sink == "file" || path.is_empty(), "path is only valid for file type access logs");
        let format = serde_json::from_str::<Value>(or(json_format, "{}"));
        format.map(drop).map_err(|error| Invalid(format!("invalid access log json for JSON format: {error}")))
    }
}
