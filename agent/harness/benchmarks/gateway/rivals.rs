//! The other proxies. Each has one thread, the same certificate, routes and headers, and keeps its connections open.

use super::instance::GRPC_PATH;
use super::{CHAIN, KEY, PORT};
use lictor_harness::cluster::Result;
use serde_json::{Value, json};
use std::net::Ipv4Addr;

/// Writes a proxy's configuration for a directory, its own address and the instance's, and returns its command.
type Setup = fn(&str, Ipv4Addr, Ipv4Addr) -> Result<String>;

pub(crate) const RIVALS: [(&str, Setup); 7] = [
    ("relay", |_, ip, instance| floor("relay", ip, instance)),
    ("bare hyper", |_, ip, instance| floor("proxy", ip, instance)),
    ("HAProxy", haproxy),
    ("nginx", nginx),
    ("Caddy", caddy),
    ("Traefik", traefik),
    ("Envoy", envoy),
];

fn floor(name: &str, ip: Ipv4Addr, instance: Ipv4Addr) -> Result<String> {
    Ok(format!("{} {name} {ip}:{PORT} {instance}:8080", std::env::current_exe()?.display()))
}

fn haproxy(_: &str, ip: Ipv4Addr, instance: Ipv4Addr) -> Result<String> {
    std::fs::write("both.pem", [std::fs::read(CHAIN)?, std::fs::read(KEY)?].concat())?;
    let config = format!(
        "global\n nbthread 1\n maxconn 12000\n no strict-limits\n\
         defaults\n mode http\n timeout connect 2s\n timeout client 60s\n timeout server 60s\n\
         frontend edge\n bind {ip}:{PORT} ssl crt both.pem alpn h2,http/1.1\n \
         http-request set-header X-Forwarded-For %[src]\n http-request set-header X-Forwarded-Proto https\n \
         http-request set-header X-Forwarded-Host %[req.hdr(host)]\n use_backend rpc if {{ path {GRPC_PATH} }}\n \
         use_backend web if {{ req.hdr(host) localhost:{PORT} }}\n\
         backend web\n http-reuse always\n server one {instance}:8080\n\
         backend rpc\n http-reuse always\n server one {instance}:8080 proto h2\n"
    );
    std::fs::write("haproxy.cfg", config)?;
    Ok("haproxy -db -f haproxy.cfg".to_owned())
}

fn nginx(directory: &str, ip: Ipv4Addr, instance: Ipv4Addr) -> Result<String> {
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};")).concat();
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; events {{ worker_connections 16000; }}
         http {{ access_log off; keepalive_requests 100000000; {paths}
         client_max_body_size 0; proxy_request_buffering off; proxy_buffering off; proxy_buffer_size 64k; proxy_buffers 4 64k;
         map $http_upgrade $connection_upgrade {{ default upgrade; '' ''; }}
         upstream rpc {{ server {instance}:8080; keepalive 1024; keepalive_requests 100000000; }}
         upstream web {{ server {instance}:8080; keepalive 1024; keepalive_requests 100000000; }}
         server {{ listen {ip}:{PORT} ssl http2 backlog=4096; server_name localhost; ssl_protocols TLSv1.3;
         ssl_certificate {CHAIN}; ssl_certificate_key {KEY};
         location = {GRPC_PATH} {{ grpc_pass grpc://rpc; grpc_set_header X-Forwarded-For $remote_addr;
         grpc_set_header X-Forwarded-Proto https; grpc_set_header X-Forwarded-Host $http_host; }}
         location / {{ proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection $connection_upgrade;
         proxy_set_header Upgrade $http_upgrade;
         proxy_set_header Host $http_host; proxy_set_header X-Forwarded-For $remote_addr;
         proxy_set_header X-Forwarded-Proto https; proxy_set_header X-Forwarded-Host $http_host; }} }} }}"
    );
    std::fs::write("nginx.conf", config)?;
    Ok(format!("nginx -e stderr -p {directory} -c nginx.conf"))
}

fn caddy(_: &str, ip: Ipv4Addr, instance: Ipv4Addr) -> Result<String> {
    let route = |paths: &str, version: &str| {
        let transport =
            json!({"protocol": "http", "versions": [version], "keep_alive": {"max_idle_conns_per_host": 1024}});
        let proxy = json!({"handler": "reverse_proxy", "upstreams": [{"dial": format!("{instance}:8080")}], "transport": transport});
        json!({"match": [{"host": ["localhost"], "path": [paths]}], "handle": [proxy]})
    };
    let server = json!({"listen": [format!("{ip}:{PORT}")], "automatic_https": {"disable": true}, "protocols": ["h1", "h2"],
        "tls_connection_policies": [{}], "routes": [route(GRPC_PATH, "h2c"), route("/*", "1.1")]});
    let tls = json!({"certificates": {"load_files": [{"certificate": CHAIN, "key": KEY}]}});
    let admin = json!({"disabled": true, "config": {"persist": false}});
    let config = json!({"admin": admin, "apps": {"http": {"servers": {"edge": server}}, "tls": tls}});
    std::fs::write("caddy.json", config.to_string())?;
    Ok("caddy run --config caddy.json".to_owned())
}

fn traefik(_: &str, ip: Ipv4Addr, instance: Ipv4Addr) -> Result<String> {
    let routers = json!({"web": {"rule": "Host(`localhost`)", "service": "web", "tls": {}},
        "rpc": {"rule": format!("Host(`localhost`) && Path(`{GRPC_PATH}`)"), "service": "rpc", "tls": {}}});
    let service = |scheme: &str| json!({"loadBalancer": {"servers": [{"url": format!("{scheme}://{instance}:8080")}]}});
    let services = json!({"web": service("http"), "rpc": service("h2c")});
    let tls = json!({"certificates": [{"certFile": CHAIN, "keyFile": KEY}]});
    std::fs::write("routes.yml", json!({"http": {"routers": routers, "services": services}, "tls": tls}).to_string())?;
    let offline = "--global.checkNewVersion=false --global.sendAnonymousUsage=false";
    Ok(format!("traefik {offline} --entryPoints.edge.address={ip}:{PORT} --providers.file.filename=routes.yml"))
}

fn envoy(_: &str, ip: Ipv4Addr, instance: Ipv4Addr) -> Result<String> {
    let typed = |kind: &str, mut fields: Value| {
        fields["@type"] = format!("type.googleapis.com/envoy.extensions.{kind}").into();
        json!({"name": kind, "typed_config": fields})
    };
    let address = |ip, port| json!({"socket_address": {"address": ip, "port_value": port}});
    let route = |prefix, cluster| json!({"match": {"prefix": prefix}, "route": {"cluster": cluster, "timeout": "0s"}});
    let host = json!({"name": "edge", "domains": [format!("localhost:{PORT}")], "routes": [route(GRPC_PATH, "rpc"), route("/", "web")],
        "request_headers_to_add": [{"header": {"key": "x-forwarded-host", "value": "%REQ(:AUTHORITY)%"}}]});
    let manager = json!({"stat_prefix": "edge", "use_remote_address": true, "generate_request_id": false,
        "upgrade_configs": [{"upgrade_type": "websocket"}], "route_config": {"virtual_hosts": [host]},
        "http_filters": [typed("filters.http.router.v3.Router", json!({}))]});
    let certificate = json!({"certificate_chain": {"filename": CHAIN}, "private_key": {"filename": KEY}});
    let tls = json!({"common_tls_context": {"alpn_protocols": ["h2", "http/1.1"], "tls_certificates": [certificate]}});
    let chain = json!({"transport_socket": typed("transport_sockets.tls.v3.DownstreamTlsContext", tls),
        "filters": [typed("filters.network.http_connection_manager.v3.HttpConnectionManager", manager)]});

    let endpoints = json!([{"lb_endpoints": [{"endpoint": {"address": address(instance, 8080)}}]}]);
    let cluster = |name| json!({"name": name, "load_assignment": {"cluster_name": name, "endpoints": endpoints}});
    let mut rpc = cluster("rpc");
    rpc["http2_protocol_options"] = json!({});
    let listeners = json!([{"address": address(ip, PORT), "filter_chains": [chain]}]);
    let config = json!({"static_resources": {"listeners": listeners, "clusters": [cluster("web"), rpc]}});
    std::fs::write("envoy.json", config.to_string())?;
    Ok("envoy --concurrency 1 --disable-hot-restart -c envoy.json".to_owned())
}
