//! nginx and gunicorn behind sidecars, in a production cluster.

use super::Sidecar;
use super::traffic::{Load, RULES, at, web_becomes};
use crate::support::cluster::{require, write};
use crate::support::production::Secure;
use crate::support::schedule::run_alone;
use nix::sys::signal::Signal::SIGTERM;
use serde_json::{Value, json};

const APPLICATION: &str = "
def application(request, respond):
    request['wsgi.input'].read()
    respond('200 OK', [])
    return [request['SERVER_NAME'].encode()]
";

/// Responds with its own address: nginx on odd hosts, and gunicorn on even ones.
fn server(secure: &Secure, agent_flags: &str, host: u8) -> Sidecar {
    let cluster = &secure.cluster;
    let ip = secure.cluster.ip(host);
    let flags =
        format!("{agent_flags} -token-file=token -name=web -address={ip} -port=8080 -drain=3s -check=http://{ip}:8080");
    if host.is_multiple_of(2) {
        // On a busy machine, the balancer can stall for longer than the default of 2 s.
        let command = ["gunicorn", "--threads=4", "--keep-alive=30", &format!("--bind={ip}:8080"), "web"];
        return Sidecar::start(cluster, &flags, &command);
    }
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path nginx;")).concat();
    let http = format!("access_log off; {paths} server {{ listen {ip}:8080; return 200 {ip}; }}");
    let file = format!("{host}.conf");
    write(&cluster.dir.join(&file), &format!("daemon off; pid {host}.pid; events {{}} http {{ {http} }}"));
    Sidecar::start(cluster, &format!("{flags} -stop-signal=QUIT"), &["nginx", "-e", "stderr", "-p", ".", "-c", &file])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs nginx and gunicorn: install them, and pass --ignored"]
async fn no_get_or_post_fails_while_nginx_gunicorn_and_their_token_are_replaced() {
    run_alone();
    require("nginx");
    require("gunicorn");
    let secure = Secure::new(3).await;
    let agent = secure.client(11, "a").await;
    let reader = secure.token("reader", RULES).await;
    let cluster = &secure.cluster;
    let token =
        secure.admin_request("PUT", "/v1/acl/token", json!({"ServiceIdentities": [{"ServiceName": "web"}]})).await;
    let token: Value = serde_json::from_str(&token).unwrap();
    write(&cluster.dir.join("token"), token["SecretID"].as_str().unwrap());
    write(&cluster.dir.join("web.py"), APPLICATION);

    let ip = cluster.ip(20);
    let flags =
        format!("{} -token={reader} -upstream-bind={ip} -http-upstream=web:9000 -wait-for=web -access-log", at(&agent));
    let balancer = Sidecar::start(cluster, &flags, &["sh", "-c", "echo ready; exec cat"]);
    balancer.logs("waiting for an instance").await;
    assert_eq!(balancer.stdout(), "");
    let old = [21, 22].map(|host| server(&secure, &at(&agent), host));
    balancer.prints("ready").await;
    let url = format!("http://{ip}:9000/");
    let loads = [cluster.http.get(&url), cluster.http.post(&url).body(vec![0; 2000])].map(Load::repeat);
    loads[0].reaches(&secure, &[21, 22]).await;

    write(&cluster.dir.join("token"), "truncated");
    old[0].logs("the last token stays in use").await;
    write(&cluster.dir.join("token"), &secure.service_token("web").await);
    old[0].logs("has a new token").await;
    secure
        .admin_request("DELETE", &format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()), Value::Null)
        .await;
    let mut new = Vec::new();
    for (mut old, host) in old.into_iter().zip([23, 24]) {
        new.push(server(&secure, &at(&agent), host));
        web_becomes(&secure, &["passing"; 3]).await;
        old.signal(SIGTERM);
        assert_eq!(old.exit_code().await, 0, "{}", old.stderr());
        web_becomes(&secure, &["passing"; 2]).await;
    }
    for load in loads {
        load.reaches(&secure, &[23, 24]).await;
    }
    balancer.logs(&format!("instance={}:8080", cluster.ip(24))).await;
}
