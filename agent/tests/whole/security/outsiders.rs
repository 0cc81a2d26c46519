//! What each protection keeps out, as the table in the manual says.

use crate::support::cluster::{Agent, Cluster, until};
use crate::support::production::Secure;
use futures_util::future::join_all;
use lictor_harness::checkout;
use std::slice;

const KEY: &str = "-encrypt=pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
const ROOT: &str = "6d7f0c11-3c3c-4c3c-8c3c-3c3c3c3c3c3c";
const VALUE: &str = "swordfish";

struct Site<'a> {
    cluster: &'a Cluster,
    server: &'a Agent,
    root: &'a str,
}

impl Site<'_> {
    /// The body of a successful response.
    async fn send(&self, request: reqwest::RequestBuilder) -> Option<String> {
        request.send().await.ok()?.error_for_status().ok()?.text().await.ok()
    }

    /// Whether the operator finds this name in a list.
    async fn lists(&self, path: &str, name: &str) -> bool {
        let request = self.cluster.http.get(self.server.url(path)).header("x-consul-token", self.root);
        self.send(request).await.is_some_and(|list| list.contains(&format!("\"{name}")))
    }

    /// Whether a client of this agent reads and writes keys.
    async fn access(&self, agent: &Agent, headers: &[(&'static str, &str)]) -> [(&'static str, bool); 2] {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        let headers = reqwest::header::HeaderMap::from_iter(headers);
        let read = self.cluster.http.get(agent.url("/v1/kv/secret?raw&stale&dc=dc1")).headers(headers.clone());
        let write = self.cluster.http.put(agent.url("/v1/kv/other?dc=dc1")).headers(headers);
        let (read, write) = tokio::join!(self.send(read), self.send(write));
        [("reads", read.is_some_and(|value| value == VALUE)), ("writes", write.is_some())]
    }

    /// In the words of the manual.
    async fn abilities(&self, outsider: &Agent) -> String {
        let lists = ["/v1/agent/members", "/v1/agent/members?wan=1", "/v1/catalog/nodes"];
        let joins = join_all(lists.map(|path| self.lists(path, &outsider.name))).await.contains(&true);
        let gets_log = self.lists("/v1/operator/raft/configuration", &outsider.name).await;
        let [reads, writes] = self.access(outsider, &[]).await;
        describe(&[("joins", joins), reads, writes, ("gets a copy", gets_log)])
    }

    /// The outsiders start before `insider`, so they have had their turn once the server lists that.
    async fn check(&self, protection: &str, insider: impl AsyncFnOnce() -> Agent) {
        let put = || self.cluster.http.put(self.server.url("/v1/kv/secret")).header("x-consul-token", self.root);
        until("the secret", async || self.send(put().body(VALUE)).await).await;

        let join = format!("-retry-join={}", self.server.ip);
        let join_wan = format!("-retry-join-wan={}", self.server.ip);
        let start = |host, name, args: &[&str]| {
            self.cluster.agent(host, name, &[args, &[r#"-hcl=performance { rpc_hold_timeout = "1s" }"#]].concat())
        };
        let outsiders = [
            start(11, "gossiping", &[&join]),
            start(12, "silent", &[&join, "-hcl=disable_gossip = true"]),
            start(13, "voting", &[&join, "-server"]),
            start(14, "remote", &[&join_wan, "-server", "-bootstrap", "-datacenter=dc2"]),
        ];
        join_all(outsiders.iter().map(|outsider| self.cluster.up(outsider))).await;
        let insider = insider().await;
        until("the insider", async || self.lists("/v1/catalog/nodes", &insider.name).await.then_some(())).await;

        let page = [("host", "other.example"), ("origin", "http://other.example"), ("accept-language", "en")];
        let expected = manual_row(protection);
        let attempt = async || {
            let mut found = join_all(outsiders.iter().map(|outsider| self.abilities(outsider))).await;
            found.push(describe(&self.access(self.server, &page).await));
            // What an outsider may do can take a moment to begin, but it must never do more.
            for (found, expected) in found.iter().zip(&expected) {
                let is_allowed = found == "nothing" || found.split(", ").all(|ability| expected.contains(ability));
                assert!(is_allowed, "{protection}: {found}, instead of {expected}");
            }
            (found == expected).then_some(())
        };
        until(&format!("{protection}: {expected:?}"), attempt).await;
    }
}

fn describe(abilities: &[(&str, bool)]) -> String {
    let words = Vec::from_iter(abilities.iter().filter(|(_, is_able)| *is_able).map(|(word, _)| *word));
    if words.is_empty() { "nothing".to_owned() } else { words.join(", ") }
}

fn manual_row(protection: &str) -> Vec<String> {
    let page = checkout::read("docs/security.md");
    let (_, section) = page.split_once("## What each protection keeps out").unwrap();
    let row =
        section.lines().find(|line| line.starts_with('|') && line.split('|').nth(1).unwrap().contains(protection));
    row.unwrap().trim_matches('|').split('|').skip(1).map(|cell| cell.trim().to_owned()).collect()
}

/// `settings` are those of the operator's agents.
async fn check_without_tls(protection: &str, settings: &[&str]) {
    let cluster = Cluster::new();
    let server = cluster.agent(1, "server1", &[&["-server", "-bootstrap"], settings].concat());
    cluster.leader(slice::from_ref(&server)).await;

    let site = Site { cluster: &cluster, server: &server, root: ROOT };
    let join = format!("-retry-join={}", server.ip);
    let insider = async || {
        let insider = cluster.agent(2, "insider", &[&["-server", &join], settings].concat());
        let is_added = async || site.lists("/v1/operator/raft/configuration", "insider").await.then_some(());
        until("the new server", is_added).await;
        insider
    };
    site.check(protection, insider).await;
}

#[tokio::test]
async fn without_protection_only_browsers_are_kept_out() {
    check_without_tls("none", &[]).await;
}

#[tokio::test]
async fn a_gossip_key_keeps_everyone_out() {
    check_without_tls("gossip key", &[KEY]).await;
}

#[tokio::test]
async fn access_control_keeps_everyone_from_the_data() {
    let acl =
        format!(r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" }} }}"#);
    check_without_tls("ACLs", &[&acl]).await;
}

#[tokio::test]
async fn a_secure_cluster_keeps_everyone_out() {
    let secure = Secure::new(1).await;
    let site = Site { cluster: &secure.cluster, server: &secure.servers[0], root: &secure.root };
    site.check("secure init", async || secure.client(2, "insider").await).await;
}
