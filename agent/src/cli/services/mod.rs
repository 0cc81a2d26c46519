//! `services`: registers definitions with the agent, removes them, and changes the settings of a service.

pub(crate) mod configure;
pub(crate) mod deregister;
pub(crate) mod external;
pub(crate) mod register;

use super::verb::CommandError;
use lictor_config as config;
use serde_json::Value;
use std::path::PathBuf;

/// The services defined in files, each with the name of its file, and the warnings about the files.
pub(super) fn read(paths: &[PathBuf]) -> Result<(Vec<(String, Value)>, String), CommandError> {
    let mut all = Vec::new();
    let mut warnings = Vec::new();
    for path in paths {
        let services = config::services(path, &mut warnings)?;
        if services.is_empty() {
            let remedy = "it needs a block service, and its lines must end with LF or CRLF";
            return Err(CommandError::Usage(format!("{} defines no service: {remedy}", path.display())));
        }
        all.extend(services);
    }
    Ok((all, warnings.into_iter().map(|warning| warning + "\n").collect()))
}

/// The text under a key, whose case does not matter.
pub(super) fn text(definition: &Value, key: &str) -> Option<String> {
    let object = definition.as_object()?;
    let (_, value) = object.iter().find(|(name, _)| name.eq_ignore_ascii_case(key))?;
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

fn files_argument() -> clap::Arg {
    clap::Arg::new("files")
        .value_name("FILE")
        .action(clap::ArgAction::Append)
        .value_parser(clap::value_parser!(PathBuf))
        .help("Files with service definitions, HCL or JSON")
}
