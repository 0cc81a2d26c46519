//! The tokens of logins, by their holders. A name can be chosen, so only an auth method and a subject identify one.

use super::objects::Token;
use crate::cli::args::shell_word;
use crate::cli::client::Client;
use crate::cli::table::printable;
use crate::cli::verb::{CommandError, Output};
use lictor_client::Request;
use std::collections::BTreeMap;

/// The parameter that adds the holders of programs' logins to tokens.
pub(super) const ALL: (&str, String) = ("holder", String::new());

/// The tokens with their holders: all, or those of one auth method.
pub(super) fn tokens(client: &Client, method: Option<String>) -> Result<Vec<Token>, CommandError> {
    let query = Vec::from_iter(method.map(|name| ("authmethod", name)).into_iter().chain([ALL]));
    client.get("/v1/acl/tokens", &query).map_err(CommandError::context("Failed to retrieve the token list"))
}

/// Whether a token's holder has this name or subject.
pub(super) fn is_held_by(token: &Token, name: &str) -> bool {
    token.holder.as_ref().is_some_and(|holder| holder.subject == name || holder.name.eq_ignore_ascii_case(name))
}

/// The auth method and the subject of a token's holder.
fn identity(token: &Token) -> Option<(&str, &str)> {
    Some((&token.auth_method, &token.holder.as_ref()?.subject))
}

/// Deletes all tokens of the one holder that has this name or subject.
pub(super) fn delete(client: &Client, name: &str, method: Option<String>) -> Result<Output, CommandError> {
    let has_method = method.is_some();
    let tokens = tokens(client, method)?;
    let example = only_holder(&tokens, name, has_method)?;
    let own: Token = client.get("/v1/acl/token/self", &[]).unwrap_or_default();

    let mut held = Vec::from_iter(tokens.iter().filter(|token| identity(token) == identity(example)));
    // The servers delete the caller's own token only by a logout, which must come last.
    held.sort_by_key(|token| token.accessor == own.accessor);
    for (count, token) in held.iter().enumerate() {
        let request = match token.accessor == own.accessor {
            true => Request::post("/v1/acl/logout"),
            false => Request::delete(&format!("/v1/acl/token/{}", token.accessor)),
        };
        match client.send_ok(request) {
            // The token has expired meanwhile.
            Err(error) if error.is_not_found() => {}
            result => {
                drop(result.map_err(CommandError::context(format!("Error after {count} of {} tokens", held.len())))?)
            }
        }
    }

    let stderr = "This does not prevent the next login: remove the person at the provider too. Tokens that the person \
                  has created remain; `lictor audit -kind=acl-token -who=NAME` lists them.\n";
    let deleted = format!("Deleted the tokens of {}: {}", describe(example), held.len());
    Ok(Output { stderr: stderr.to_owned(), ..Output::line(deleted) })
}

/// A token of the only holder with this name or subject. Within one auth method, a subject takes precedence.
fn only_holder<'a>(tokens: &'a [Token], name: &str, has_method: bool) -> Result<&'a Token, CommandError> {
    let matching = tokens.iter().filter(|token| is_held_by(token, name));
    let mut holders = BTreeMap::from_iter(matching.filter_map(|token| Some((identity(token)?, token))));
    if has_method && holders.keys().any(|(_, subject)| *subject == name) {
        holders.retain(|(_, subject), _| *subject == name);
    }

    match Vec::from_iter(holders.into_values())[..] {
        [token] => Ok(token),
        [] => Err(CommandError::Refused(format!("No valid token has the holder {name:?}; nothing was deleted"))),
        ref several => Err(CommandError::Refused(format!(
            "Several holders match {name:?}, so nothing was deleted. Choose one with -method=METHOD -holder=SUBJECT:{}",
            String::from_iter(several.iter().map(|token| format!("\n  {}", describe(token))))
        ))),
    }
}

fn describe(token: &Token) -> String {
    let holder = token.holder.clone().unwrap_or_default();
    format!("{holder} at the auth method {}", printable(&token.auth_method))
}

/// The note for a deleted binding rule: the tokens that earlier logins have got keep their permissions.
pub(super) fn remaining_note(client: &Client, method: &str) -> String {
    let count = match tokens(client, Some(method.to_owned())) {
        Ok(tokens) if tokens.is_empty() => return String::new(),
        Ok(tokens) => tokens.len().to_string(),
        Err(_) => "an unknown number".to_owned(),
    };
    format!(
        "Tokens of this auth method that are still valid, with their permissions: {count}. `lictor acl token list \
         -method={}` lists them, and `lictor acl token delete -holder=NAME` ends those of one holder.\n",
        shell_word(&printable(method))
    )
}
