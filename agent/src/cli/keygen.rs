//! `keygen`: a new key for the encryption of gossip.

use super::verb::{CommandError, Environment, Output};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgMatches, Command};
use ring::rand::{SecureRandom as _, SystemRandom};

pub(crate) fn arguments(command: Command) -> Command {
    command.after_help("Use the key as the encrypt setting. It must be the same on all agents.")
}

pub(crate) fn run(_: &ArgMatches, _: &Environment) -> Result<Output, CommandError> {
    Ok(Output::line(generate()?))
}

/// Generates a random gossip key, in base64.
pub(super) fn generate() -> Result<String, CommandError> {
    let mut key = [0; 32];
    SystemRandom::new().fill(&mut key).map_err(|_unspecified| {
        CommandError::Refused("Error reading random data from the operating system".to_owned())
    })?;
    Ok(STANDARD.encode(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_key_is_another_one_and_fits() {
        let matches = arguments(Command::new("keygen")).get_matches_from(["keygen"]);
        let environment = Environment { env: |_| None, bold: false, consul: false, saw_filtered: Default::default() };
        let keys: BTreeSet<Vec<u8>> = (0..8).map(|_| run(&matches, &environment).expect("a key").stdout).collect();
        assert_eq!(keys.len(), 8);
        for key in keys {
            assert_eq!(STANDARD.decode(key.trim_ascii()).expect("base64").len(), 32);
        }
    }
}
