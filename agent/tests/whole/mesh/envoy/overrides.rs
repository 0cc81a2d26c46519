//! Listeners and clusters in Envoy's own JSON.

use super::*;

fn typed(name: &str, mut fields: Value) -> Value {
    fields["@type"] = format!("type.googleapis.com/envoy.{name}").into();
    fields
}

fn address(ip: Ipv4Addr, port: u16) -> Value {
    json!({"socket_address": {"address": ip, "port_value": port}})
}

fn listener(address: &Value, filter: &Value) -> String {
    let chain = json!({"filters": [{"name": "main", "typed_config": filter}]});
    typed("config.listener.v3.Listener", json!({"name": "custom", "address": address, "default_filter_chain": chain}))
        .to_string()
}

fn tcp_proxy(cluster: &str) -> Value {
    typed("extensions.filters.network.tcp_proxy.v3.TcpProxy", json!({"stat_prefix": "custom", "cluster": cluster}))
}

#[tokio::test]
#[ignore = "needs Envoy: name it in ENVOY, and pass --ignored"]
async fn overrides_apply_with_tls_and_intentions() {
    let program = program();
    let (mesh, client) = Mesh::with_client(program, 1).await;
    let api = mesh.service(&client, 20, "api", &[]).await;
    let web = mesh.service(&client, 21, "web", &["api"]).await;
    let configure = async |config: Value| {
        let proxy = json!({"DestinationServiceName": "api", "LocalServiceAddress": api.ip, "LocalServicePort": 8080, "Config": config});
        let service = json!({"Kind": "connect-proxy", "Name": "api-sidecar-proxy", "Address": api.ip, "Port": 21100, "Proxy": proxy});
        mesh.secure.put(&client, &mesh.secure.root, "/v1/agent/service/register", service).await;
    };
    let upstream = async |config: Value| {
        mesh.entry(json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": {"Defaults": config}})).await
    };
    let has = async |envoy, text| {
        until(text, async || mesh.fetch(envoy, 19000, "/config_dump").await.contains(text).then_some(())).await
    };
    let rule = |action, prefix| json!({"Action": action, "HTTP": {"PathPrefix": prefix}});
    mesh.intention("web", "api", json!({"Permissions": [rule("deny", "/secret"), rule("allow", "/")]})).await;
    mesh.expect(&web, UPSTREAM, "/", "api").await;
    upstream(json!({"PassiveHealthCheck": {"Consecutive5xx": 7}})).await;
    has(&web, r#""consecutive_5xx": 7"#).await;

    let other = mesh.secure.cluster.ip(22);
    application(other, "other").await;
    let endpoints = json!({"cluster_name": "own", "endpoints": [{"lb_endpoints": [{"endpoint": {"address": address(other, 8080)}}]}]});
    let cluster = typed(
        "config.cluster.v3.Cluster",
        json!({"name": "own", "connect_timeout": "1s", "load_assignment": endpoints}),
    );
    let tracing = typed(
        "extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.Tracing",
        json!({"maxPathTagLength": 77}),
    );
    configure(
        json!({"envoy_local_cluster_json": cluster.to_string(), "envoy_listener_tracing_json": tracing.to_string()}),
    )
    .await;
    mesh.expect(&web, UPSTREAM, "/", "other").await;
    has(&api, r#""max_path_tag_length": 77"#).await;

    let script = r#"function envoy_on_request(request) request:respond({[":status"] = "200"}, "lua") end"#;
    let filters = json!([
        {"name": "lua", "typed_config": typed("extensions.filters.http.lua.v3.Lua", json!({"default_source_code": {"inline_string": script}}))},
        {"name": "router", "typed_config": typed("extensions.filters.http.router.v3.Router", json!({}))},
    ]);
    let manager =
        json!({"stat_prefix": "custom", "route_config": {}, "http_filters": filters, "normalize_path": false});
    let manager = typed("extensions.filters.network.http_connection_manager.v3.HttpConnectionManager", manager);
    configure(json!({"envoy_public_listener_json": listener(&address(api.ip, 21100), &manager)})).await;
    mesh.expect(&web, UPSTREAM, "/", "lua").await;
    let response = raw(web.ip, UPSTREAM, b"GET /a/../secret HTTP/1.1\r\nhost: api\r\nconnection: close\r\n\r\n").await;
    assert!(response.contains("403 Forbidden"), "{response}");
    mesh.expect(&api, 21100, "/", "closed").await;

    // It cannot see paths, so their permissions deny.
    configure(json!({"envoy_public_listener_json": listener(&address(api.ip, 21100), &tcp_proxy("local_app"))})).await;
    mesh.expect(&web, UPSTREAM, "/", "upstream connect error").await;
    mesh.intention("web", "api", json!({"Action": "allow"})).await;
    let cluster = typed(
        "config.cluster.v3.Cluster",
        json!({"name": "own", "type": "EDS", "eds_cluster_config": {"eds_config": {"ads": {}}}}),
    );
    upstream(json!({"EnvoyListenerJSON": listener(&address(web.ip, 6000), &tcp_proxy("own")), "EnvoyClusterJSON": cluster.to_string()})).await;
    mesh.expect(&web, 6000, "/", "api").await;

    configure(
        json!({"envoy_public_listener_json": typed("config.listener.v3.Listener", json!({"nmae": ""})).to_string()}),
    )
    .await;
    mesh.expect_trouble("nmae", true).await;
    mesh.expect(&web, 6000, "/", "closed").await;
    assert!(!client.log().contains("Envoy rejected"), "{}", client.log());
}
