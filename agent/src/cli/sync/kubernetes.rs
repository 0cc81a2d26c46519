//! `sync kubernetes`: its flags.

use crate::cli::args::{flag_value, flag_values, is_on, listen_address, required, text, texts};
use crate::cli::client;
use crate::cli::verb::{CommandError, Environment, Output, stop_signals};
use crate::sync::kubernetes::{Settings, runner};
use clap::{ArgMatches, Command};
use lictor_config::flags::switch;
use lictor_runtime::os::signals;

pub(crate) fn arguments(command: Command) -> Command {
    client::options(
        command
            .args([
                text("kubeconfig", "PATH", "The cluster and its credentials [default: as kubectl, or else this pod's]"),
                text("node-name", "NAME", "Catalog node for the instances; use one per cluster")
                    .default_value("k8s-sync"),
                texts(
                    "allow-namespace",
                    "NAME",
                    "Only this namespace; may be repeated [default: all but kube-system and kube-public]",
                ),
                texts("deny-namespace", "NAME", "Exclude this namespace; may be repeated"),
                switch(
                    "annotated-only",
                    "Only Services with the annotation consul.hashicorp.com/service-sync: \"true\"",
                ),
                switch("no-namespace-suffix", "Name services NAME instead of NAME-NAMESPACE"),
                text("tag", "TAG", "Tag of all instances").default_value("k8s"),
                switch("critical-when-stopped", "Make all instances critical while no sync runs"),
                text("metrics", "[IP:]PORT", "Serve Prometheus metrics at /metrics, and a readiness probe at /ready"),
            ])
            .args(super::log_arguments()),
    )
    .after_help(
        "Runs until it is stopped, and removes all other services from its catalog node. If several processes sync \
         the same node, only one is active.",
    )
}

/// The namespaces in `flag`. Lists and patterns are rejected: they would match nothing, and so remove all instances.
fn namespaces(matches: &ArgMatches, flag: &str) -> Result<Vec<String>, CommandError> {
    let names = flag_values(matches, flag);
    let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-'));
    match names.iter().find(|name| !is_name(name)) {
        Some(name) => Err(CommandError::Usage(format!("-{flag}: {name:?} is no namespace; repeat the flag for each"))),
        None => Ok(names),
    }
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let metrics = |text: String| {
        listen_address(&text).ok_or_else(|| CommandError::Usage(format!("-metrics: {text:?} is not PORT or IP:PORT")))
    };
    let settings = Settings {
        kubeconfig: flag_value(matches, "kubeconfig"),
        node: required(matches, "node-name")?.to_lowercase(),
        allowed: namespaces(matches, "allow-namespace")?,
        denied: namespaces(matches, "deny-namespace")?,
        annotated_only: is_on(matches, "annotated-only"),
        no_suffix: is_on(matches, "no-namespace-suffix"),
        tag: required(matches, "tag")?,
        critical_when_stopped: is_on(matches, "critical-when-stopped"),
        metrics: flag_value(matches, "metrics").map(metrics).transpose()?,
    };
    let _log = super::start_log(matches)?;
    signals::survive_harmless().map_err(CommandError::no_signals)?;
    let client = environment.client(matches)?;
    client.block_on(async { runner::run(&client, &settings, stop_signals()?).await.map_err(CommandError::refused) })?;
    Ok(Output::default())
}
