//! The rules that `connect redirect-traffic` prints. `.ci/transparent/run` applies them.

use crate::support::cluster::{Agent, Cluster, lictor, until};
use crate::support::production::Secure;
use serde_json::json;

fn print(agent: Option<&Agent>, flags: &str) -> Result<String, String> {
    let command = format!("connect redirect-traffic -print {flags}");
    let (code, out, err) = lictor(agent, &Vec::from_iter(command.split(' ')));
    if code == 0 { Ok(out) } else { Err(err) }
}

#[test]
fn only_numbers_and_networks_become_rules() {
    let with = |flag| print(None, &format!("-proxy-uid=101 -proxy-inbound-port=20000 {flag}"));
    for (flag, rule) in [
        ("-exclude-uid=7", "meta skuid 7 return\n    meta skuid 101 return"),
        (
            "-exclude-outbound-port=80:90",
            "tcp dport 80-90 return\n    ip protocol tcp tcp flags & (syn | ack) == syn redirect to :15001",
        ),
        ("-exclude-inbound-port=22", "tcp dport 22 return\n    tcp flags & (syn | ack) == syn reject"),
        ("-exclude-outbound-cidr=10.1.2.3/8", "ip daddr 10.0.0.0/8 return"),
        ("-consul-dns-ip=10.0.0.1", "  ip protocol { tcp, udp } th dport 53 dnat ip to 10.0.0.1\n"),
        ("-consul-dns-ip=10.0.0.1", "-101;\n    ip daddr 127.0.0.0/8 ip protocol { tcp, udp } th dport 53 return\n"),
        ("-consul-dns-ip=127.0.0.2", "-101;\n    ip protocol { tcp, udp } th dport 53 dnat ip to 127.0.0.2\n"),
        ("-consul-dns-port=8600", "ip daddr 127.0.0.1 ip protocol { tcp, udp } th dport 53 dnat ip to 127.0.0.1:8600"),
    ] {
        assert!(with(flag).unwrap().contains(rule), "{flag}");
    }
    for flag in
        ["-exclude-uid=1;", "-exclude-inbound-port=9:1", "-exclude-outbound-cidr=host", "-netns=", "-proxy-id=p"]
    {
        assert!(with(flag).unwrap_err().contains(flag.split('=').next().unwrap()), "{flag}");
    }
    assert!(!with("-exclude-uid=7").unwrap().contains("prerouting"), "nothing inbound is translated");
    assert!(print(None, "-proxy-inbound-port=1").unwrap_err().contains("-proxy-uid is required"));
    assert!(print(None, "-proxy-uid=1").unwrap_err().contains("either -proxy-id"));
    assert_eq!(print(None, "-remove").unwrap(), "table inet lictor\ndelete table inet lictor\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_writer_learns_where_a_check_connects_and_no_password() {
    let secure = Secure::new(1).await;
    let agent = secure.client(11, "a").await;
    let checks = json!([
        {"CheckID": "http", "HTTP": "http://user:secret@127.0.0.1:81/health", "Interval": "1h"},
        {"CheckID": "url", "TCP": "amqp://user:secret@127.0.0.1:5672", "Interval": "1h"},
        {"CheckID": "ttl", "TTL": "1h"},
    ]);
    let token = secure.service_token("web").await;
    secure.put(&agent, &token, "/v1/agent/service/register", json!({"Name": "web", "Checks": checks})).await;
    let endpoint = async |token: &str, id: &str| {
        secure.send_request(&agent, token, "GET", &format!("/v1/agent/check/endpoint/{id}"), json!(null)).await
    };
    assert_eq!(endpoint(&token, "http").await, (200, r#"{"Host":"127.0.0.1","Port":81}"#.to_owned()));
    assert_eq!([endpoint(&token, "url").await.0, endpoint(&token, "ttl").await.0], [404, 404]);
    assert_eq!(endpoint(&secure.service_token("db").await, "http").await.0, 403);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registration_names_the_ports() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "one", &["-server", "-bootstrap-expect=1", "-hcl=connect { enabled = true }"]);
    cluster.up(&agent).await;
    let proxy = json!({
        "TransparentProxy": {"OutboundListenerPort": 15002},
        "Config": {"bind_port": "20001", "envoy_prometheus_bind_addr": "[::]:9102"},
        "Expose": {"Paths": [{"Path": "/", "ListenerPort": 9103, "LocalPathPort": 80}]},
    });
    let web =
        json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Check": {"TTL": "1h"}, "Proxy": proxy}}});
    assert_eq!(cluster.put(&agent, "/v1/agent/service/register", web.to_string()).await.unwrap().0, 200);
    for node in ["", "one"] {
        let of = |id| print(Some(&agent), &format!("-proxy-uid=101 -node-name={node} -proxy-id={id}"));
        let rules = until("the rules", async || of("web-sidecar-proxy").ok()).await;
        for rule in [
            "to :15002",
            "local tcp dport 21000 tcp flags & (syn | ack) == syn dnat to :20001",
            "9102 return",
            "9103 return",
        ] {
            assert!(rules.contains(rule), "{rules}");
        }
        assert!(of("web").unwrap_err().contains("No sidecar proxy"));
    }
}
