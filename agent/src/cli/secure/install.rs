//! `secure install`: copies a server's files to where its agent reads them.

use super::files::{self, CA, CERTIFICATE, CONFIG, KEY, PRIVATE, PUBLIC};
use super::handshake::leads_to;
use super::init::{merge, tls_settings};
use super::outdated::FORCE;
use super::peers::forms_cluster;
use super::{certificates, config_dir, config_dir_flag, shared_port, start_command};
use crate::cli::args::{is_on, required};
use crate::cli::os;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_config::BOOTSTRAP_ONCE;
use lictor_config::flags::switch;
use lictor_runtime::storage::bootstrap_permit::PERMIT;
use serde_json::Value;
use std::path::Path;

pub(crate) fn arguments(command: Command) -> Command {
    command
        .args([
            config_dir_flag(),
            switch("replace", "Replace an agent.json that has other settings"),
            switch("certificates", "Install all but agent.json, as after secure renew").conflicts_with("replace"),
            switch(FORCE, "Install them even if they trust a CA that this server has dropped"),
            Arg::new("source").value_name("DIRECTORY").required(true).help("This server's directory, such as server1"),
        ])
        .after_help("Run it on the server, with a copy of the directory that secure init or add-server has written. It lets the server form a new cluster once.")
}

pub(crate) fn run(matches: &ArgMatches, _: &Environment) -> Result<Output, CommandError> {
    let source = files::absolute(&required(matches, "source")?)?;
    let dir = config_dir(matches)?;
    if !is_on(matches, FORCE) && restores_dropped_ca(&source, &dir) {
        return Err(CommandError::Refused(format!(
            "{} is outdated, so nothing was installed: it trusts a CA that this server has dropped. Use the current copy \
             of the directory, or add -{FORCE}",
            source.display()
        )));
    }

    let mut contents = Vec::new();
    for (name, mode) in [(CA, PUBLIC), (CERTIFICATE, PUBLIC), (KEY, PRIVATE)] {
        contents.push((name, mode, files::read(&source.join(name))?));
    }
    let has_shared_port = source.join(shared_port::FILE).exists();
    if has_shared_port {
        contents.push((shared_port::FILE, PUBLIC, files::read(&source.join(shared_port::FILE))?));
    }

    let next_step = if is_on(matches, "certificates") && has_shared_port && !dir.join(shared_port::FILE).exists() {
        "Restart the agent, which opens the shared port: systemctl restart lictor".to_owned()
    } else if is_on(matches, "certificates") {
        "Reload the agent: systemctl reload lictor, or send it SIGHUP".to_owned()
    } else {
        let config = configuration(&source, &dir, is_on(matches, "replace"))?;
        contents.push((CONFIG, PRIVATE, files::json(&config)));
        files::make_dir(&dir)?;
        permit_one_bootstrap(&config, &dir)?;
        format!("Start the agent: {}", start_command(&dir))
    };

    for (name, mode, text) in contents {
        files::write(&dir, name, mode, &text)?;
    }
    Ok(Output::text(format!("==> Installed in {}\n==> {next_step}\n", dir.display())))
}

/// Whether `source` would restore a CA that `dir` has dropped: one that the installed certificate still chains to.
fn restores_dropped_ca(source: &Path, dir: &Path) -> bool {
    let read = |dir: &Path, name: &str| certificates(&files::read(&dir.join(name)).unwrap_or_default());
    let installed = read(dir, CA);
    let mut added = read(source, CA);
    added.retain(|ca| !installed.contains(ca));
    !installed.is_empty() && leads_to(&read(dir, CERTIFICATE), &added)
}

/// The configuration in `source`, with the paths that it needs in `dir`.
fn configuration(source: &Path, dir: &Path, may_replace: bool) -> Result<Value, CommandError> {
    let mut config = Value::Object(files::read_json(&source.join(CONFIG))?);
    merge(&mut config, tls_settings(dir));
    let existing = dir.join(CONFIG);
    if existing.exists() && !may_replace && !files::read_json::<Value>(&existing).is_ok_and(|old| old == config) {
        return Err(CommandError::Refused(format!(
            "{} has other settings than {}, so nothing was installed. To keep it, add -certificates. To overwrite it, add -replace.",
            existing.display(),
            source.join(CONFIG).display()
        )));
    }
    Ok(config)
}

fn permit_one_bootstrap(config: &Value, dir: &Path) -> Result<(), CommandError> {
    let requirement = dir.join(BOOTSTRAP_ONCE);
    let data_dir = Path::new(config["data_dir"].as_str().unwrap_or_default());
    if !forms_cluster(config) || !data_dir.is_absolute() {
        return files::remove(&requirement);
    }

    match write_permit(data_dir) {
        Ok(()) => files::write(dir, BOOTSTRAP_ONCE, PUBLIC, &format!("{}\n", data_dir.display())),
        Err(error) if requirement.exists() => Err(error),
        // The error is ignored: a user who may not write the data directory will choose another.
        Err(_) => Ok(()),
    }
}

fn write_permit(data_dir: &Path) -> Result<(), CommandError> {
    if let Some(parent) = data_dir.parent()
        && !data_dir.exists()
    {
        // The directory gets its parent's owner. It would otherwise belong to root, and not to the agent's user.
        files::make_dir(data_dir)?;
        let inherited = parent.metadata().and_then(|model| os::fs::inherit_permissions(data_dir, &model, 0o700));
        inherited.map_err(files::cannot("make", data_dir))?;
    }
    files::write(data_dir, PERMIT, PUBLIC, "")
}
