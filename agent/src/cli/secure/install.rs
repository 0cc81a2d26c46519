//! `secure install`: copies a server's files to where its agent reads them.

use super::files::{self, CA, CERTIFICATE, CONFIG, KEY, PRIVATE, PUBLIC};
use super::init::{merge, tls_settings};
use super::{config_dir, config_dir_flag, start_command};
use crate::cli::args::{is_on, required};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_config::flags::switch;
use serde_json::Value;

pub(crate) fn arguments(command: Command) -> Command {
    command
        .args([
            config_dir_flag(),
            switch("replace", "Replace an agent.json that has other settings"),
            Arg::new("source").value_name("DIRECTORY").required(true).help("This server's directory, such as server1"),
        ])
        .after_help("Run it on the server: after secure init or add-server, and again after secure renew.")
}

pub(crate) fn run(matches: &ArgMatches, _: &Environment) -> Result<Output, CommandError> {
    let source = files::absolute(&required(matches, "source")?)?;
    let dir = config_dir(matches)?;
    let mut config = Value::Object(files::read_json(&source.join(CONFIG))?);
    merge(&mut config, tls_settings(&dir));
    let contents = [
        (CA, PUBLIC, files::read(&source.join(CA))?),
        (CERTIFICATE, PUBLIC, files::read(&source.join(CERTIFICATE))?),
        (KEY, PRIVATE, files::read(&source.join(KEY))?),
        (CONFIG, PRIVATE, files::json(&config)),
    ];
    let existing = dir.join(CONFIG);
    let is_update = existing.exists();
    if is_update && !is_on(matches, "replace") && files::read_json(&existing).ok() != Some(config) {
        return Err(CommandError::Refused(format!(
            "{} has other settings than {}, so nothing was installed. To overwrite it, add -replace.",
            existing.display(),
            source.join(CONFIG).display()
        )));
    }
    files::make_dir(&dir)?;
    for (name, mode, text) in contents {
        files::write(&dir, name, mode, &text)?;
    }
    let mut report = format!("==> Installed in {}\n==> Start the agent: {}\n", dir.display(), start_command(&dir));
    if is_update {
        report += "==> If it is running already: lictor reload\n";
    }
    Ok(Output::text(report))
}
