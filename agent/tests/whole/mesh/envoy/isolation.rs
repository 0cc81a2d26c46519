//! Changes and mistakes that must leave other traffic alone.

use super::*;

#[tokio::test]
#[ignore = "needs Envoy: name it in ENVOY, and pass --ignored"]
async fn a_bad_route_or_a_missing_file_breaks_one_service_of_a_gateway() {
    let program = program();
    let (mesh, client) = Mesh::with_client(program, 1).await;
    for (host, name) in [(20, "shop"), (21, "mail")] {
        let ip = mesh.secure.cluster.ip(host);
        application(ip, name).await;
        mesh.secure
            .admin_request(
                "PUT",
                "/v1/catalog/register",
                json!({"Node": name, "Address": ip, "Service": {"Service": name, "Port": 8080}}),
            )
            .await;
    }
    let bad = ["bad", "worse", "worst"];
    for (name, regex) in bad.map(|name| (name, "(a{50}){50}")).into_iter().chain([("shop", "/a.*")]) {
        mesh.entry(
            json!({"Kind": "service-router", "Name": name, "Routes": [{"Match": {"HTTP": {"PathRegex": regex}}}]}),
        )
        .await;
    }
    let exit = |file: &str| json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "shop"}, {"Name": "mail", "CAFile": file}]});
    let listener = |port, name| json!({"Port": port, "Protocol": "http", "Services": [{"Name": name, "Hosts": ["shop.example"]}, {"Name": "bad"}, {"Name": "worse"}, {"Name": "worst"}]});
    mesh.entry(exit("")).await;
    mesh.entry(
        json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [listener(8000, "shop"), listener(8001, "mail")]}),
    )
    .await;
    mesh.intention("in", "*", json!({"Action": "allow"})).await;
    let start = async |kind, ip: Ipv4Addr, services: &[&str]| {
        let arguments = ["-gateway", kind, "-register", "-service", services[0], "-address", &format!("{ip}:8443")];
        mesh.envoy(&client, ip, mesh.token(services).await, &arguments)
    };
    let _exit = start("terminating", mesh.secure.cluster.ip(22), &["out", "shop", "mail"]).await;
    let ingress = start("ingress", mesh.secure.cluster.ip(23), &["in"]).await;
    mesh.expect(&ingress, 8000, "/", "shop").await;
    mesh.expect(&ingress, 8001, "/", "mail").await;
    let request = mesh.secure.cluster.http.get(format!("http://{}:8000/visitor", ingress.ip));
    let response = request.header("host", "shop.example").header("x-forwarded-for", "a").send().await.unwrap();
    let visitors = response.text().await.unwrap();
    assert!(visitors.starts_with("a,127."), "the gateway appends its peer: {visitors}");
    let routes: Value =
        serde_json::from_str(&mesh.fetch(&ingress, 19000, "/config_dump?resource=dynamic_route_configs").await)
            .unwrap();
    let route = &routes["configs"][0]["route_config"]["virtual_hosts"][0]["routes"][0]["route"];
    assert_eq!(route["timeout"], "0s", "Envoy's default would cut long responses off: {routes}");
    mesh.expect_trouble(r#"without the services ["bad", "worse", "worst"]"#, true).await;
    for name in bad {
        mesh.secure.admin_request("DELETE", &format!("/v1/config/service-router/{name}"), Value::Null).await;
    }

    let file = mesh.secure.cluster.dir.join("later.pem");
    mesh.entry(exit(file.to_str().unwrap())).await;
    mesh.expect_trouble("later.pem", true).await;
    assert_ne!(mesh.fetch(&ingress, 8001, "/").await, "mail", "it is not served in plain text");
    assert_eq!(mesh.fetch(&ingress, 8000, "/").await, "shop");
    std::fs::copy(mesh.secure.folder.join("operator/consul-agent-ca.pem"), file).unwrap();
    mesh.expect_trouble("envoy-rejection", false).await;
}

#[tokio::test]
#[ignore = "needs Envoy: name it in ENVOY, and pass --ignored"]
async fn ext_authz_follows_its_server_and_denies_without_it() {
    let program = program();
    let (mesh, client) = Mesh::with_client(program, 1).await;
    let guard = mesh.service(&client, 22, "guard", &[]).await;
    let api = mesh.service(&client, 20, "api", &["guard"]).await;
    let web = mesh.service(&client, 21, "web", &["api"]).await;
    let arguments = json!({"Config": {"HttpService": {"Target": {"Service": {"Name": "guard"}, "Timeout": "10s"}, "PathPrefix": "/check"}}});
    mesh.entry(json!({"Kind": "service-defaults", "Name": "api", "EnvoyExtensions": [{"Name": "builtin/ext-authz", "Arguments": arguments}]})).await;
    mesh.intention("web", "api", json!({"Action": "allow"})).await;
    mesh.intention("api", "guard", json!({"Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/check/open"}}]}))
        .await;
    mesh.expect(&web, UPSTREAM, "/open", "api").await;
    mesh.expect(&web, UPSTREAM, "/other", "RBAC").await;
    drop(guard);
    assert_eq!(mesh.fetch(&web, UPSTREAM, "/open").await, "");
    // Each change applies to the open connection between the proxies, and replaces no listener.
    let replaced = async || mesh.fetch(&api, 19000, "/stats?filter=listener_modified").await;
    let before = replaced().await;
    mesh.entry(json!({"Kind": "service-defaults", "Name": "api"})).await;
    mesh.expect(&web, UPSTREAM, "/other", "api").await;
    mesh.entry(json!({"Kind": "service-defaults", "Name": "api", "EnvoyExtensions": [{"Name": "builtin/ext-authz", "Arguments": arguments}]})).await;
    until("the denial", async || mesh.fetch(&web, UPSTREAM, "/other").await.is_empty().then_some(())).await;
    assert_eq!(replaced().await, before);
}

#[tokio::test]
#[ignore = "needs Envoy: name it in ENVOY, and pass --ignored"]
async fn a_deregistered_proxy_without_a_token_loses_its_old_intentions() {
    let program = program();
    let (mesh, client) = Mesh::with_client(program, 1).await;
    let api = mesh.service(&client, 20, "api", &[]).await;
    let is_open = async || mesh.fetch(&api, 19000, "/listeners").await.contains("public_listener");
    until("the listener", async || is_open().await.then_some(())).await;
    mesh.secure.put(&client, &mesh.secure.root, "/v1/agent/service/deregister/api", Value::Null).await;
    mesh.secure.admin_request("DELETE", &format!("/v1/acl/token/{}", api.accessor), Value::Null).await;
    until("its removal", async || (!is_open().await).then_some(())).await;
    mesh.expect(&api, 21500, "/health", "api").await;
}
