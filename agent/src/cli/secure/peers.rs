//! The settings by which servers find each other and form a cluster. They follow the folder's list of servers.

use super::files::{self, CONFIG, PRIVATE};
use super::folder::Folder;
use super::{install_command, install_dir};
use crate::cli::verb::CommandError;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const BOOTSTRAP: [&str; 2] = ["bootstrap", "bootstrap_expect"];
/// The usual size of a cluster.
pub(super) const FIRST_SERVERS: usize = 3;

/// Sets `bootstrap` or `bootstrap_expect` for a cluster of `servers` servers. With 0, the server can only join.
pub(super) fn bootstrap_settings(config: &mut Value, servers: usize) {
    if let Some(settings) = config.as_object_mut() {
        settings.retain(|key, _| !BOOTSTRAP.contains(&key.as_str()));
    }
    match servers {
        0 => {}
        1 => config["bootstrap"] = true.into(),
        count => config["bootstrap_expect"] = count.into(),
    }
}

/// Updates the configuration of each current server. Returns a report.
pub(super) fn update_all(folder: &Folder) -> Result<String, CommandError> {
    // On Kubernetes, the Helm chart has these settings.
    if folder.cluster.secret.is_some() {
        return Ok(String::new());
    }

    let mut report = String::new();
    let mut configs = BTreeMap::new();
    for number in folder.servers().into_keys() {
        match files::read_json::<Map<String, Value>>(&folder.server_dir(number).join(CONFIG)) {
            Ok(config) => configs.extend([(number, Value::Object(config))]),
            Err(error) => report += &format!("==> {error}, so its list of servers was not updated\n"),
        }
    }

    let founders = founders(folder, &configs);
    for (number, old) in configs {
        let dir = folder.server_dir(number);
        let mut new = old.clone();
        bootstrap_settings(&mut new, if founders.contains(&number) { founders.len() } else { 0 });
        join_settings(&mut new, folder, number);
        if new != old {
            files::write(&dir, CONFIG, PRIVATE, &files::json(&new))?;
        }

        if forms_cluster_alone(&old) && !forms_cluster_alone(&new) {
            let install = install_command(&dir, install_dir(&new, &dir).as_deref(), " -replace");
            report += &format!(
                "==> With its former files, the first server forms a second cluster if it loses its data. Upload {} again, and \
                 run: {install}\n",
                dir.display()
            );
        }
    }
    Ok(report)
}

/// The numbers of the servers that may bootstrap the cluster: those that could before, plus others up to three. Their
/// count is also the intended cluster size, so adding a replacement server must not raise it.
fn founders(folder: &Folder, configs: &BTreeMap<usize, Value>) -> Vec<usize> {
    let (mut founders, others): (Vec<_>, Vec<_>) =
        folder.servers().into_keys().partition(|number| configs.get(number).is_some_and(forms_cluster));
    founders.extend(others.into_iter().take(FIRST_SERVERS.saturating_sub(founders.len())));
    // A sole added server must not bootstrap: it may not yet have joined the server that it replaces.
    if founders.len() == 1 && founders != [1] { Vec::new() } else { founders }
}

pub(super) fn forms_cluster(config: &Value) -> bool {
    config["bootstrap"] == true || config["bootstrap_expect"].as_u64() > Some(0)
}

fn forms_cluster_alone(config: &Value) -> bool {
    config["bootstrap"] == true || config["bootstrap_expect"] == 1
}

/// Lists the other servers in `retry_join`.
pub(super) fn join_settings(config: &mut Value, folder: &Folder, number: usize) {
    let mut others = folder.servers();
    others.remove(&number);
    let servers = folder.all_servers().into_values().chain(folder.cluster.servers.clone());
    let generated = Vec::from_iter(servers.map(|server| json!(server)));
    // The operator's own entries stay, such as a cloud provider.
    let mut own = match config["retry_join"].take() {
        Value::Array(entries) => entries,
        Value::Null => Vec::new(),
        entry => vec![entry],
    };
    own.retain(|entry| !generated.contains(entry));
    config["retry_join"] = others.into_values().map(|server| json!(server)).chain(own).collect();
}
