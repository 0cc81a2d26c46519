//! `version`: lictor's own release and revision, and the level of Consul that it is compatible with.

use super::format::{self, Format};
use super::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_core::view::{CONSUL_LEVEL, VERSION};
use serde_json::json;

/// The commit that the program was built from; empty if it was built outside a repository. See `build.rs`.
const REVISION: &str = env!("LICTOR_REVISION");

pub(crate) fn arguments(command: Command) -> Command {
    command.args_override_self(true).arg(format::flag())
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    Ok(match Format::read(matches)? {
        Format::Json => Output::line(machine(REVISION)),
        Format::Pretty => Output::text(pretty(environment.consul, REVISION)),
    })
}

/// The version as text. If the program is called `consul`, it begins with Consul's version, which tools parse.
fn pretty(consul: bool, revision: &str) -> String {
    let names = if consul {
        format!("Consul v{CONSUL_LEVEL}\nlictor v{VERSION}")
    } else {
        format!("lictor v{VERSION} (speaks Consul {CONSUL_LEVEL})")
    };
    let revision = if revision.is_empty() { String::new() } else { format!("Revision {revision}\n") };
    format!(
        "{names}\n{revision}\
         Protocol 2 spoken by default, understands 2 to 3 (agent will automatically use protocol >2 when speaking to \
         compatible agents)\n"
    )
}

/// The version as JSON. `Version` is the compatible Consul version, since clients infer the API's features from it.
fn machine(revision: &str) -> String {
    let version = json!({
        "Version": CONSUL_LEVEL, "Revision": revision, "Prerelease": "", "BuildDate": "0001-01-01T00:00:00Z",
        "RPC": {"Default": 2, "Min": 2, "Max": 3},
        "Lictor": VERSION,
    });
    serde_json::to_string_pretty(&version).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{VERSION, machine, pretty};

    #[test]
    fn clients_see_consuls_level_and_people_see_both() {
        let json: serde_json::Value = serde_json::from_str(&machine("0a1b2c3d")).expect("JSON");
        assert_eq!((&json["Version"], &json["Revision"]), (&"1.22.0".into(), &"0a1b2c3d".into()));
        assert_eq!(json["RPC"]["Max"], 3);
        assert!(
            pretty(false, "0a1b2c3d").starts_with(&format!(
                "lictor v{VERSION} (speaks Consul 1.22.0)\nRevision 0a1b2c3d\nProtocol 2 spoken"
            ))
        );
        assert!(pretty(true, "").starts_with(&format!("Consul v1.22.0\nlictor v{VERSION}\nProtocol 2 spoken")));
    }
}
