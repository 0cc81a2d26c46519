//! `lictor apply` and `lictor export`.

mod definitions;
mod failures;
mod files;
mod property;
mod repositories;
mod steps;
mod team;

use crate::support::cluster::{Agent, Cluster, lictor, until};
use lictor_harness::checkout;
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;

/// The management token of [`agent_with_acls`].
const ROOT: &str = "6d7f0c11-3c3c-4c3c-8c3c-3c3c3c3c3c3c";

/// A directory of documents.
pub struct Directory(PathBuf);

impl Directory {
    fn new(cluster: &Cluster, name: &str) -> Self {
        Self(cluster.dir.join(name))
    }

    /// A copy of a directory in `examples/apply`.
    pub fn example(cluster: &Cluster, name: &str) -> Self {
        let directory = Self::new(cluster, name);
        let prefix = format!("examples/apply/{name}/");
        for path in checkout::files(&prefix) {
            directory.write(&path[prefix.len()..], fs::read(checkout::root().join(path)).unwrap());
        }
        directory
    }

    fn path(&self) -> &str {
        self.0.to_str().unwrap()
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.0.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn put(&self, name: &str, document: &Value) {
        self.write(&format!("{name}.json"), document.to_string());
    }

    fn replace(&self, name: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.0.join(name)).unwrap();
        assert!(text.contains(old), "{name}: {text}");
        self.write(name, text.replace(old, new));
    }

    pub fn remove(&self, name: &str) {
        fs::remove_file(self.0.join(name)).unwrap();
    }

    /// Runs a command on this directory, checks its exit code, and returns all that it has printed.
    #[track_caller]
    pub fn run(&self, agent: &Agent, token: &str, command: &str, code: i32) -> String {
        let token = format!("-token={token}");
        let arguments = Vec::from_iter(command.split_whitespace().chain([&token, self.path()]));
        let (actual, stdout, stderr) = lictor(Some(agent), &arguments);
        assert_eq!(actual, code, "{command}:\n{stdout}{stderr}");
        stdout + &stderr
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

fn digest(plan: &str) -> &str {
    &plan.split_once("Digest: ").unwrap().1[..12]
}

fn keys(prefix: &str, names: impl IntoIterator<Item = impl ToString>, value: &str) -> Value {
    let values = serde_json::Map::from_iter(names.into_iter().map(|name| (name.to_string(), value.into())));
    json!({"Kind": "keys", "Prefix": prefix, "Values": values})
}

fn defaults(name: &str, protocol: &str) -> Value {
    json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol})
}

/// A development agent with its leader.
async fn dev_agent(cluster: &Cluster, flags: &[&str]) -> Agent {
    let agent = cluster.agent(1, "dev1", &[&["-dev"], flags].concat());
    cluster.leader(std::slice::from_ref(&agent)).await;
    agent
}

/// It has the key `shop`.
async fn agent_with_acls(cluster: &Cluster) -> Agent {
    let acl =
        format!("-hcl=acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = {ROOT:?} }} }}");
    let agent = dev_agent(cluster, &[&acl]).await;
    until("the token", async || {
        (lictor(Some(&agent), &["kv", "put", "-token", ROOT, "shop", "1"]).0 == 0).then_some(())
    })
    .await;
    agent
}
