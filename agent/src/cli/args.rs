//! Helpers that declare flags and read their values.

use super::verb::CommandError;
use clap::builder::NonEmptyStringValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches};
use lictor_base::redact;
use std::net::SocketAddr;

/// A flag that takes a value.
pub(crate) fn text(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value).help(help)
}

/// A flag that may be given several times.
pub(crate) fn texts(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    text(name, value, help).action(ArgAction::Append)
}

/// A flag that restricts a command. It rejects an empty value, as from an unset variable, which would lift the limit.
pub(crate) fn selector(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    text(name, value, help).value_parser(NonEmptyStringValueParser::new())
}

/// The value of a flag, unless it is empty.
pub(crate) fn flag_value(matches: &ArgMatches, name: &str) -> Option<String> {
    matches.get_one::<String>(name).filter(|text| !text.is_empty()).cloned()
}

pub(crate) fn flag_values(matches: &ArgMatches, name: &str) -> Vec<String> {
    matches.try_get_many::<String>(name).ok().flatten().into_iter().flatten().cloned().collect()
}

pub(crate) fn is_on(matches: &ArgMatches, name: &str) -> bool {
    matches.try_get_one::<bool>(name).ok().flatten() == Some(&true)
}

pub(crate) fn required(matches: &ArgMatches, name: &str) -> Result<String, CommandError> {
    flag_value(matches, name).ok_or_else(|| CommandError::Usage(format!("Missing required '-{name}' flag")))
}

/// The positional arguments. Commands check their number themselves, so that the errors are Consul's.
pub(crate) fn operands(value: &'static str, help: &'static str) -> Arg {
    Arg::new("operands").value_name(value).help(help).action(ArgAction::Append)
}

/// Parses `IP:PORT`, or a port on loopback. IPv6 needs no brackets, since Kubernetes substitutes addresses without.
pub(crate) fn listen_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.rsplit_once(':').unwrap_or(("127.0.0.1", text));
    let address = text.parse().ok().or_else(|| Some(SocketAddr::new(ip.parse().ok()?, port.parse().ok()?)));
    address.filter(|address| address.port() != 0)
}

/// Quotes a text as one word of a POSIX shell.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || std::path::is_separator(c) || ":._-".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// The given flags that select the cluster, each preceded by a space, for use in a suggested next command. Secrets are
/// left out.
pub(crate) fn repeated_flags(matches: &ArgMatches) -> String {
    const NAMES: [&str; 9] = [
        "folder",
        "datacenter",
        "http-addr",
        "token-file",
        "ca-file",
        "ca-path",
        "client-cert",
        "client-key",
        "tls-server-name",
    ];
    let given = |name: &str| {
        let value = matches.try_get_one::<String>(name).ok()??;
        (matches.value_source(name) == Some(ValueSource::CommandLine)).then_some(value)
    };
    let flags = NAMES.iter().filter_map(|name| Some(format!(" -{name}={}", shell_word(&redact::urls(given(name)?)))));
    flags.chain(given("token").map(|_| " -token=TOKEN".to_owned())).collect()
}
