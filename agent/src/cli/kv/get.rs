//! `kv get`: one value, its details, or many values.

use crate::cli::args::text;
use crate::cli::client;
use crate::cli::format::{self, Format};
use crate::cli::terminal::within_line;
use crate::cli::verb::{CommandError, Environment, Output};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgMatches, Command};
use lictor_client::Request;
use lictor_client::rows::Pair;
use lictor_config::flags::switch;

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(
        command.args([
            switch("base64", "Show values in base64"),
            switch("detailed", "Show indexes, flags and session as well"),
            switch("keys", "Show keys under a prefix instead of values"),
            switch("recurse", "Show all keys under a prefix"),
            text("separator", "TEXT", "With -keys: truncate names at the first separator after the prefix")
                .default_value("/"),
            format::flag(),
            super::positional(),
        ]),
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let on = |name: &str| matches.get_one::<bool>(name) == Some(&true);
    let words = super::positional_args(matches, 1)?;
    let key = words.first().map_or("", |key| key.strip_prefix('/').unwrap_or(key));
    if key.is_empty() && !on("keys") && !on("recurse") {
        return Err(CommandError::usage("Error! Missing KEY argument"));
    }
    let json = Format::read(matches)? == Format::Json;
    let client = environment.client(matches)?;

    let mut query = Vec::new();
    if on("keys") {
        query.push(("keys", String::new()));
        let separator = if on("recurse") { None } else { matches.get_one::<String>("separator") };
        query.extend(separator.map(|separator| ("separator", separator.clone())));
    } else if on("recurse") {
        query.push(("recurse", String::new()));
    }

    let context = || CommandError::context("Error querying Consul agent");
    let response = client.send_blocking(Request::get(&super::path(key)).queries(query)).map_err(context())?;
    match response.status {
        200 if on("keys") => {
            let keys: Vec<String> = response.json().map_err(context())?;
            if json {
                return Ok(format::json(&keys));
            }
            Ok(Output { stdout: super::key_lines("", keys.iter().map(String::as_str)), ..Output::default() })
        }
        200 => {
            let pairs: Vec<Pair> = response.json().map_err(context())?;
            if json {
                return Ok(format::json(&pairs));
            }
            let stdout = if on("detailed") {
                detailed(&pairs, on("base64"))
            } else {
                plain(&pairs, on("base64"), on("recurse"))
            };
            Ok(Output { stdout, ..Output::default() })
        }
        404 if json && (on("keys") || on("recurse")) => Ok(format::json(&[(); 0])),
        404 if on("keys") || on("recurse") => Ok(Output::default()),
        404 => Err(CommandError::Refused(format!("Error! No key exists at: {key}"))),
        _ => Err(context()(response.into())),
    }
}

/// The bytes of a key's value: unchanged, or encoded in base64.
fn value(pair: &Pair, base64: bool) -> Vec<u8> {
    let encoded = pair.value.clone().unwrap_or_default();
    if base64 {
        encoded.into_bytes()
    } else {
        STANDARD.decode(&encoded).unwrap_or_else(|_not_base64| encoded.into_bytes())
    }
}

fn plain(pairs: &[Pair], base64: bool, keys: bool) -> Vec<u8> {
    let mut out = Vec::new();
    for pair in pairs {
        if keys {
            out.extend_from_slice(&within_line(pair.key.as_bytes()));
            out.push(b':');
            out.extend_from_slice(&within_line(&value(pair, base64)));
        } else {
            out.extend(value(pair, base64));
        }
        out.push(b'\n');
    }
    out
}

/// Formats all fields of each key. Labels are padded to the longest one plus six spaces.
fn detailed(pairs: &[Pair], base64: bool) -> Vec<u8> {
    let mut out = Vec::new();
    for (position, pair) in pairs.iter().enumerate() {
        if position > 0 {
            out.push(b'\n');
        }
        let session = pair.session.as_deref().filter(|session| !session.is_empty()).unwrap_or("-");
        let lines = [
            ("CreateIndex", pair.create_index.to_string().into_bytes()),
            ("Flags", pair.flags.to_string().into_bytes()),
            ("Key", pair.key.clone().into_bytes()),
            ("LockIndex", pair.lock_index.to_string().into_bytes()),
            ("ModifyIndex", pair.modify_index.to_string().into_bytes()),
            ("Session", session.as_bytes().to_vec()),
            ("Value", value(pair, base64)),
        ];
        for (label, text) in lines {
            out.extend_from_slice(format!("{label:17}").as_bytes());
            out.extend_from_slice(&within_line(&text));
            out.push(b'\n');
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs() -> Vec<Pair> {
        let json = r#"[{"LockIndex":1,"Key":"a/b","Flags":42,"Value":"aGVsbG8=","Session":"s-1","CreateIndex":7,"ModifyIndex":9},
                       {"LockIndex":0,"Key":"a/c","Flags":0,"Value":null,"CreateIndex":8,"ModifyIndex":8}]"#;
        serde_json::from_str(json).expect("pairs")
    }

    #[test]
    fn layouts() {
        let expected = "CreateIndex      7\nFlags            42\nKey              a/b\nLockIndex        1\n\
                        ModifyIndex      9\nSession          s-1\nValue            hello\n\n\
                        CreateIndex      8\nFlags            0\nKey              a/c\nLockIndex        0\n\
                        ModifyIndex      8\nSession          -\nValue            \n";
        assert_eq!(String::from_utf8_lossy(&detailed(&pairs(), false)), expected);
        assert_eq!(plain(&pairs(), false, true), b"a/b:hello\na/c:\n");
        assert_eq!(plain(&pairs()[..1], true, false), b"aGVsbG8=\n");
    }
}
