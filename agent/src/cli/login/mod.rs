//! `login` and `logout`: exchange a credential of an auth method for an ACL token, and destroy that token.

use super::acl::{self, Token};
use super::args::{flag_values, required, text, texts};
use super::client;
use super::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_base::cause::cause;
use lictor_client::Request;
use lictor_client::bodies::acl::LoginRequest;
use lictor_config::encoding::read_text;
use lictor_runtime::storage::datadir;
use std::collections::BTreeMap;
use std::path::Path;

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(command.args([
        text("method", "NAME", "The auth method"),
        text("type", "TYPE", "The auth method's type; not needed").hide(true),
        text("bearer-token-file", "FILE", "File with the JWT that identifies the client"),
        text("token-sink-file", "FILE", "File to write the token's secret to, for use with -token-file"),
        texts("meta", "KEY=VALUE", "Metadata for the token's description; may be repeated"),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let method = required(matches, "method")?;
    let sink = required(matches, "token-sink-file")?;
    let mut meta = BTreeMap::new();
    for pair in flag_values(matches, "meta") {
        let Some((key, value)) = pair.split_once('=') else {
            return Err(CommandError::Usage(format!("-meta={pair}: write key=value")));
        };
        meta.insert(key.to_owned(), value.to_owned());
    }
    let path = required(matches, "bearer-token-file")?;
    let proof =
        read_text(Path::new(&path)).map_err(|error| CommandError::Usage(format!("open {path}: {}", cause(&error))))?;
    let body = LoginRequest { auth_method: method, bearer_token: proof.trim().to_owned(), meta };
    let token: Token = acl::send(&environment.client(matches)?, reqwest::Method::POST, "/v1/acl/login", &body)
        .map_err(CommandError::context("Error logging in"))?;
    datadir::replace_via(Path::new(&sink), Path::new(&format!("{sink}.new")), token.secret.as_bytes())
        .map_err(|error| CommandError::Refused(format!("Error writing the token to {sink}: {}", cause(&error))))?;
    Ok(Output::default())
}

pub(crate) fn logout_arguments(command: Command) -> Command {
    client::server_options(command)
}

pub(crate) fn logout(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    environment
        .client(matches)?
        .send_ok(Request::post("/v1/acl/logout"))
        .map_err(CommandError::context("Error destroying token"))?;
    Ok(Output::default())
}
