//! Runs that are interrupted, or that race with other writes.

use super::{Directory, assert_has, defaults, dev_agent, keys};
use crate::support::cluster::{Agent, Cluster, lictor};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread;

/// Runs `apply -prune` through a relay. That calls `before_write` with each write, and loses its response if that says so.
pub(super) fn apply_through_relay(
    agent: &Agent,
    directory: &Directory,
    mut before_write: impl FnMut(&str) -> bool + Send,
) -> (i32, String) {
    let listener = TcpListener::bind((agent.ip, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    let ip = agent.ip;
    thread::scope(|threads| {
        threads.spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            let mut upstream = TcpStream::connect((ip, 8500)).unwrap();
            while let Some(request) = read_message(&mut client) {
                let is_write = !request.starts_with("GET") && !request.contains("/authorize");
                let loses_response = is_write && before_write(&request);
                upstream.write_all(request.as_bytes()).unwrap();
                let response = read_message(&mut upstream).unwrap();
                if loses_response {
                    return;
                }
                client.write_all(response.as_bytes()).unwrap();
            }
        });
        let (code, stdout, stderr) =
            lictor(None, &["apply", "-prune", &format!("-http-addr={address}"), directory.path()]);
        (code, stdout + &stderr)
    })
}

/// One HTTP message with a `content-length`, or without a body.
pub(super) fn read_message(stream: &mut TcpStream) -> Option<String> {
    let mut message = String::new();
    while !message.ends_with("\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).ok()?;
        message.push(byte[0].into());
    }
    let length = message.to_lowercase().lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.take(length.unwrap_or(0)).read_to_string(&mut message).ok()?;
    Some(message)
}

#[tokio::test]
async fn after_a_lost_response_to_any_write_the_next_run_completes() {
    let cluster = Cluster::new();
    let agent = dev_agent(&cluster, &[]).await;
    let full = Directory::example(&cluster, "shop");
    full.put("more", &keys("shop/more/", 0..70, "v"));
    let empty = Directory::new(&cluster, "empty");
    empty.write("scope.hcl", std::fs::read(full.0.join("scope.hcl")).unwrap());
    empty.put("keys", &keys("shop/", [""; 0], ""));

    // Two requests for the keys, and one for each other object.
    for last in 1..=8 {
        for directory in [&full, &empty] {
            let mut writes = 0;
            let (code, output) = apply_through_relay(&agent, directory, |_| {
                writes += 1;
                writes == last
            });
            assert!(code == 1 && !output.contains("Unknown: 0"), "{last}: {output}");
            assert_has(&output, &["Done: ", "Unknown: ", "Remaining: ", "Run the command again"]);
            directory.run(&agent, "", "apply -prune", 0);
            directory.run(&agent, "", "apply -prune -dry-run", 0);
        }
    }
}

#[tokio::test]
async fn nothing_is_overwritten_that_was_not_read() {
    let cluster = Cluster::new();
    let agent = dev_agent(&cluster, &[]).await;
    let node = |name: &str, value: &str| json!({"Kind": "external-node", "Name": name, "Address": value});
    let versions: [&dyn Fn(&str) -> Value; 5] = [
        &|value| defaults("web", value),
        &|value| keys("small/", 0..20, value),
        &|value| keys("large/", ["a"], &value.repeat(100_000)),
        &|value| node("n", value),
        &|value| json!({"Kind": "prepared-query", "Name": "q", "Service": {"Service": value}}),
    ];

    for (number, version) in versions.iter().enumerate() {
        let [ours, theirs] = ["ours", "theirs"].map(|name| Directory::new(&cluster, &format!("{name}{number}")));
        theirs.put("object", &version("tcp"));
        theirs.run(&agent, "", "apply", 0);
        theirs.put("object", &version("grpc"));
        ours.put("object", &version("http"));
        // It is written first, which lets the other run in.
        ours.put("first", &node("a", &format!("192.0.2.{number}")));

        let (code, output) = apply_through_relay(&agent, &ours, |_| {
            theirs.run(&agent, "", "apply", 0);
            false
        });
        assert_eq!(code, 1, "{output}");
        assert_has(&output, &["Done: 1 change\n", "Unknown: 0 changes"]);
        theirs.run(&agent, "", "apply -dry-run", 0);
    }
}

#[tokio::test]
async fn few_keys_change_at_once_and_a_plan_that_would_fail_writes_nothing() {
    let cluster = Cluster::new();
    let agent = dev_agent(&cluster, &[]).await;
    let directory = Directory::new(&cluster, "files");
    directory.put("redirect", &json!({"Kind": "service-resolver", "Name": "a", "Redirect": {"Service": "b"}}));
    let put_version = |protocol: &str, names| {
        directory.put("a", &defaults("a", protocol));
        directory.put("b", &defaults("b", protocol));
        directory.put("keys", &keys("k/", names, protocol));
    };
    put_version("tcp", 0..40);
    directory.run(&agent, "", "apply", 0);

    put_version("http", 0..40);
    assert_has(&directory.run(&agent, "", "apply -prune", 1), &["in no order", "a.json", "apply twice"]);
    put_version("tcp", 20..60);
    directory.put("large", &keys("z/", ["a"], &"x".repeat(600_000)));
    assert_has(&directory.run(&agent, "", "apply -prune", 1), &["key z/a has 600000 bytes"]);
    assert_eq!(lictor(Some(&agent), &["kv", "get", "k/0"]).1, "tcp\n");

    directory.remove("large.json");
    let mut writes = Vec::new();
    let (code, output) = apply_through_relay(&agent, &directory, |request| {
        writes.push(request.matches("\"Verb\"").count());
        false
    });
    assert_eq!((code, writes), (0, vec![40]), "{output}");
}
