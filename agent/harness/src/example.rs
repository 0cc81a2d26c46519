//! For tests that run an example as a program. A failure is a panic.

use crate::cluster::{Agent, TIMEOUT, lictor, profile_directory};
use std::process::Stdio;
use tokio::process::Command;

/// The example of this name, ready to run with this agent, or with its own cluster.
pub fn example(name: &str, agent: Option<&Agent>, args: &[&str]) -> Command {
    let program = profile_directory().expect("cargo has built the test").join("examples").join(name);
    assert!(program.exists(), "{} is not built: `cargo build --workspace --examples`", program.display());
    let mut command = Command::new(program);
    command.args(args).env("LICTOR", lictor().expect("lictor is built")).env_remove("CONSUL_HTTP_ADDR");
    if let Some(agent) = agent {
        command.env("CONSUL_HTTP_ADDR", format!("{}:8500", agent.ip));
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit()).kill_on_drop(true);
    command
}

/// The output of an example, which must end successfully and in time. `clusters` multiplies the timeout for examples
/// that start several clusters in turn.
pub async fn output(mut command: Command, clusters: u32) -> String {
    let ended = tokio::time::timeout(TIMEOUT * clusters, command.output()).await.expect("it ends in time");
    let output = ended.expect("it starts");
    let text = String::from_utf8(output.stdout).expect("its output is text");
    assert!(output.status.success(), "{}:\n{text}", output.status);
    text
}

/// Asserts that a text has these parts, in this order.
#[track_caller]
pub fn check(text: &str, expected: &[&str]) {
    let mut rest = text;
    for line in expected {
        let Some((_, after)) = rest.split_once(line) else { panic!("no {line:?} in what is left of\n{text}") };
        rest = after;
    }
}
