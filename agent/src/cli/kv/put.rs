//! `kv put`: writes one value, optionally only if nothing changed or while a session holds the key.

use crate::cli::client;
use crate::cli::verb::{CommandError, Environment, Output};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Arg, ArgMatches, Command, value_parser};
use lictor_client::Request;
use lictor_config::flags::switch;

/// Maximum size of the input in MiB. It exceeds the largest value that an agent can accept, even in base64.
const VALUE_MIB_MAX: u64 = 96;

pub(crate) fn arguments(command: Command) -> Command {
    let number = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name("N").help(help).value_parser(value_parser!(u64))
    };
    client::server_options(
        command.args([
            switch("acquire", "Lock the key for -session"),
            switch("base64", "The value is in base64"),
            switch("cas", "Write only if the key is still at -modify-index; without one, only if the key is new"),
            number("flags", "A number stored with the value"),
            number("modify-index", "The index that -cas compares with"),
            switch("release", "Unlock the key that -session holds"),
            super::sequencer(),
            Arg::new("session").long("session").value_name("ID").help("Session for -acquire and -release"),
            super::positional()
                .value_names(["KEY", "VALUE | @FILE | -"])
                .help("Key and value; the value is inline, from a file, or from standard input")
                .num_args(1..),
        ]),
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let on = |name: &str| matches.get_one::<bool>(name) == Some(&true);
    let words = super::positional_args(matches, 2)?;
    let key = words.first().map_or("", |key| key.strip_prefix('/').unwrap_or(key));
    if key.is_empty() {
        return Err(CommandError::usage("Error! Missing KEY argument"));
    }

    let mut query = Vec::new();
    query.extend(matches.get_one::<u64>("flags").filter(|flags| **flags != 0).map(|n| ("flags", n.to_string())));
    let index = matches.get_one::<u64>("modify-index").copied();
    let cas = on("cas").then(|| index.unwrap_or_default());
    query.extend(cas.map(|index| ("cas", index.to_string())));
    if cas.is_none() && index.is_some() {
        return Err(CommandError::usage("Cannot specify -modify-index without -cas!"));
    }

    let session = matches.get_one::<String>("session").filter(|id| !id.is_empty());
    if on("acquire") || on("release") {
        let Some(session) = session else {
            return Err(CommandError::usage("Error! Missing -session (required with -acquire and -release)"));
        };
        if on("acquire") && on("release") {
            return Err(CommandError::usage("Error! Cannot specify both -acquire and -release"));
        }
        query.push((if on("acquire") { "acquire" } else { "release" }, session.clone()));
    }
    query.extend(super::fence(matches));

    let value = read_value(words.get(1).map_or("", String::as_str), on("base64"))?;
    let client = environment.client(matches)?;
    let context = || CommandError::context("Error! Failed writing data");
    let response = client.send_ok(Request::put(&super::path(key)).queries(query).body(value)).map_err(context())?;
    let done: bool = response.json().map_err(context())?;
    outcome(key, done, on("acquire"), on("release"), cas)
}

/// The message for a write that was `done` or refused. `cas` is the index that the key was expected to have.
fn outcome(key: &str, done: bool, acquire: bool, release: bool, cas: Option<u64>) -> Result<Output, CommandError> {
    match (done, acquire, release, cas) {
        (true, true, ..) => Ok(Output::line(format_args!("Success! Lock acquired on: {key}"))),
        (true, _, true, _) => Ok(Output::line(format_args!("Success! Lock released on: {key}"))),
        (true, ..) => Ok(Output::line(format_args!("Success! Data written to: {key}"))),
        (false, true, ..) => Err(CommandError::Refused("Error! Did not acquire lock".to_owned())),
        (false, _, true, _) => Err(CommandError::Refused("Error! Did not release lock".to_owned())),
        (false, _, _, Some(0)) => Err(CommandError::Refused(format!(
            "Error! Did not write to {key}: CAS performed with index=0 and key already exists."
        ))),
        (false, _, _, Some(_)) => Err(CommandError::Refused(format!("Error! Did not write to {key}: CAS failed"))),
        (false, ..) => Err(CommandError::Refused(format!("Error! Did not write to {key}"))),
    }
}

fn read_value(word: &str, base64: bool) -> Result<Vec<u8>, CommandError> {
    let data = super::argument(word, VALUE_MIB_MAX)?;
    if !base64 {
        return Ok(data);
    }
    STANDARD
        .decode(data.trim_ascii())
        .map_err(|error| CommandError::Usage(format!("Error! Cannot base 64 decode data: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_outcome_has_its_words() {
        let check = |done, acquire, release, cas, expected: &str| {
            let text = match outcome("k", done, acquire, release, cas) {
                Ok(output) => String::from_utf8_lossy(&output.stdout).trim_end().to_owned(),
                Err(failure) => failure.to_string(),
            };
            assert_eq!(text, expected);
        };
        check(true, false, false, None, "Success! Data written to: k");
        check(true, true, false, None, "Success! Lock acquired on: k");
        check(true, false, true, None, "Success! Lock released on: k");
        check(false, false, false, Some(7), "Error! Did not write to k: CAS failed");
        let taken = "Error! Did not write to k: CAS performed with index=0 and key already exists.";
        check(false, false, false, Some(0), taken);
        check(false, true, false, None, "Error! Did not acquire lock");
        check(false, false, true, None, "Error! Did not release lock");
    }

    #[test]
    fn values_are_given_in_three_ways() {
        assert_eq!(read_value("plain", false).expect("a value"), b"plain");
        assert_eq!(read_value("aGk=", true).expect("a value"), b"hi");
        assert!(read_value("!", true).is_err());
        assert!(read_value("@/nowhere/at/all", false).is_err());
    }
}
