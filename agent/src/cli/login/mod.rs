//! `login` and `logout`: exchange a credential of an auth method for an ACL token, and destroy that token.
//!
//! Without a bearer token, a person signs in through a `browser`.

mod browser;

use super::acl::{self, Token};
use super::args::{flag_value, flag_values, required, shell_word, text, texts};
use super::client::{self, Client, Options};
use super::os;
use super::table::printable;
use super::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_base::cause::cause;
use lictor_base::os::create_private_dir_all;
use lictor_catalog::model::AuthMethod;
use lictor_client::Request;
use lictor_client::bodies::acl::LoginRequest;
use lictor_config::encoding::read_text;
use lictor_runtime::storage::datadir;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

/// Where the command awaits the browser, as in Consul.
const LISTEN_ADDRESS: &str = "localhost:8550";
const LISTEN_FLAG: &str = "oidc-callback-listen-addr";

/// The redirect URI of a login at the terminal, unless it has [`LISTEN_FLAG`].
pub(super) fn default_redirect_uri() -> String {
    browser::redirect_uri(LISTEN_ADDRESS)
}

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(command.args([
        text("method", "NAME", "The auth method"),
        text("type", "TYPE", "The auth method's type; not needed").hide(true),
        text("bearer-token-file", "FILE", "File with the JWT that identifies the client; without it, a browser opens"),
        text("token-sink-file", "FILE", "File to write the token's secret to, for use with -token-file"),
        text(LISTEN_FLAG, "HOST:PORT", "Where to await the browser [default: localhost:8550]"),
        texts("meta", "KEY=VALUE", "Metadata for the token's description; may be repeated"),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let method = required(matches, "method")?;
    let mut meta = BTreeMap::new();
    for pair in flag_values(matches, "meta") {
        let Some((key, value)) = pair.split_once('=') else {
            return Err(CommandError::Usage(format!("-meta={pair}: write key=value")));
        };
        meta.insert(key.to_owned(), value.to_owned());
    }
    let is_other_type = flag_value(matches, "type").is_some_and(|kind| kind != AuthMethod::OIDC);
    if !is_other_type && !matches.contains_id("bearer-token-file") {
        return sign_in(matches, environment, &method, meta);
    }

    let sink = required(matches, "token-sink-file")?;
    let path = required(matches, "bearer-token-file")?;
    let proof =
        read_text(Path::new(&path)).map_err(|error| CommandError::Usage(format!("open {path}: {}", cause(&error))))?;
    let body = LoginRequest { auth_method: method, bearer_token: proof.trim().to_owned(), meta };
    let token: Token = acl::send(&environment.client(matches)?, reqwest::Method::POST, "/v1/acl/login", &body)
        .map_err(CommandError::context("Error logging in"))?;
    save(Path::new(&sink), &token).map(|()| Output::default())
}

/// Signs a person in. Without `-token-sink-file`, the output is a command that makes the shell use the token.
fn sign_in(
    matches: &ArgMatches,
    environment: &Environment,
    method: &str,
    meta: BTreeMap<String, String>,
) -> Result<Output, CommandError> {
    let options = Options::without_token(matches, &environment.env)?;
    let (sink, command) = match flag_value(matches, "token-sink-file") {
        Some(sink) => (sink.into(), String::new()),
        None => {
            let no_home = || CommandError::usage("there is no home directory for the token: give -token-sink-file");
            let sink = options.login_file().ok_or_else(no_home)?;
            sink.parent().map_or(Ok(()), create_private_dir_all).map_err(|error| unwritable(&sink, &error))?;
            let export = format!("export CONSUL_HTTP_TOKEN_FILE={}\n", shell_word(&sink.to_string_lossy()));
            (sink, export)
        }
    };

    // A browser for the terminal would print the provider's page into the output, which a shell evaluates.
    let mut stdout = os::process::take_stdout().map_err(CommandError::refused)?;
    let address = flag_value(matches, LISTEN_FLAG).unwrap_or_else(|| LISTEN_ADDRESS.to_owned());
    let token = browser::sign_in(&Client::new(options)?, method, meta, &address)?;
    save(&sink, &token)?;
    stdout.write_all(command.as_bytes()).map_err(CommandError::refused)?;
    let name = printable(token.holder.as_ref().map_or("", |holder| &holder.name));
    Ok(Output::stderr_line(format!("Signed in as {name}, until {}.", token.expiration_time), 0))
}

fn save(sink: &Path, token: &Token) -> Result<(), CommandError> {
    let fresh = sink.with_added_extension("new");
    datadir::replace_via(sink, &fresh, token.secret.as_bytes()).map_err(|error| unwritable(sink, &error))
}

fn unwritable(sink: &Path, error: &std::io::Error) -> CommandError {
    CommandError::Refused(format!("Error writing the token to {}: {}", sink.display(), cause(error)))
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
