//! The settings by which servers find each other and form a cluster. They follow the folder's list of servers.

use super::files::{self, CONFIG, PRIVATE};
use super::folder::Folder;
use super::{install_command, install_dir};
use crate::cli::verb::CommandError;
use serde_json::{Map, Value, json};

const BOOTSTRAP: [&str; 2] = ["bootstrap", "bootstrap_expect"];

/// Lets this many empty servers form a cluster.
pub(super) fn bootstrap_settings(config: &mut Value, servers: usize) {
    if let Some(settings) = config.as_object_mut() {
        settings.retain(|key, _| !BOOTSTRAP.contains(&key.as_str()));
    }
    match servers {
        1 => config["bootstrap"] = true.into(),
        count => config["bootstrap_expect"] = count.into(),
    }
}

/// Updates the configuration of each current server. Returns a report.
pub(super) fn update_all(folder: &Folder) -> Result<String, CommandError> {
    // The chart has these settings.
    if folder.cluster.secret.is_some() {
        return Ok(String::new());
    }
    let mut report = String::new();
    for (number, address) in folder.servers() {
        let dir = folder.server_dir(number);
        let old = match files::read_json::<Map<String, Value>>(&dir.join(CONFIG)) {
            Ok(old) => Value::Object(old),
            Err(error) => {
                report += &format!("==> {error}, so its list of servers was not updated\n");
                continue;
            }
        };
        let mut new = old.clone();
        update(&mut new, folder, number);
        if new != old {
            files::write(&dir, CONFIG, PRIVATE, &files::json(&new))?;
        }
        if forms_cluster_alone(&old) && !forms_cluster_alone(&new) {
            let install = install_command(&dir, install_dir(&new, &dir).as_deref(), " -replace");
            report += &format!(
                "==> With its former files, {address} forms a second cluster if it loses its data. Upload {} again, and run: {install}\n",
                dir.display()
            );
        }
    }
    Ok(report)
}

fn forms_cluster_alone(config: &Value) -> bool {
    config["bootstrap"] == true || config["bootstrap_expect"] == 1
}

/// An added server gets no `bootstrap_expect`. That is also the intended size, which a server that is added before another
/// retires must not raise.
pub(super) fn update(config: &mut Value, folder: &Folder, number: usize) {
    let mut others = folder.servers();
    others.remove(&number);
    if config["bootstrap"] == true || config["bootstrap_expect"].as_u64().is_some_and(|count| count > 0) {
        bootstrap_settings(config, others.len() + 1);
    }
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
