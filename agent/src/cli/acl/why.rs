//! `acl why`: shows the rule that grants a permission to a token, or the rule that is missing.

use super::show::printable;
use super::{flag_value, resolve_id, text};
use crate::cli::client;
use crate::cli::format::{self, Format};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use serde::{Deserialize, Serialize};

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(
        command
            .after_help(
                "Checks the token in -token or CONSUL_HTTP_TOKEN, unless -accessor-id selects another. The exit code \
                 is 0 if access is allowed, and 2 if it is denied.\n\nExample: lictor acl why -resource=key \
                 -segment=app/a -access=write",
            )
            .args([
                text("resource", "KIND", "Resource type as written in rules, such as key, service or node"),
                text("segment", "NAME", "Name of the resource, such as a key or a service name"),
                text("access", "ACCESS", "read, list or write").default_value("read"),
                text("accessor-id", "ID", "Accessor ID of the token to check, or a unique prefix"),
                format::flag(),
            ]),
    )
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Reason {
    allow: bool,
    rule: Option<String>,
    policies: Vec<String>,
    missing: Option<String>,
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let resource = super::required(matches, "resource")?;
    let access = flag_value(matches, "access").unwrap_or_else(|| "read".to_owned());
    let client = environment.client(matches)?;
    let mut query = vec![("resource", resource), ("access", access)];
    query.extend(flag_value(matches, "segment").map(|name| ("segment", name)));
    if let Some(start) = flag_value(matches, "accessor-id") {
        query.push(("accessor", resolve_id(&client, "/v1/acl/tokens", "AccessorID", "token", &start)?));
    }
    let reason: Reason =
        client.get("/v1/acl/why", &query).map_err(CommandError::context("Error asking for the reason"))?;
    let output = match format {
        Format::Json => format::json(&reason),
        Format::Pretty => Output::text(explanation(&reason)),
    };
    Ok(Output { code: if reason.allow { 0 } else { 2 }, ..output })
}

fn explanation(reason: &Reason) -> String {
    let Reason { allow, rule, policies, missing } = reason;
    let verdict = if *allow { "Allowed" } else { "Denied" };
    let mut text = match rule {
        Some(rule) if policies.is_empty() => format!("{verdict} by the rule {rule}\n"),
        Some(rule) => format!("{verdict} by the rule {rule} of {}\n", policies.join(", ")),
        None => format!("{verdict} by the default policy: no rule of the token is about it\n"),
    };
    if let Some(missing) = missing {
        text += &format!("A policy with this rule would allow it: {missing}\n");
    }
    printable(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rule_and_its_policy_are_named() {
        let rule = Some(r#"key "a" { policy = "read" }"#.to_owned());
        let reason = Reason { allow: true, rule, policies: vec!["web".to_owned()], missing: None };
        assert_eq!(explanation(&reason), "Allowed by the rule key \"a\" { policy = \"read\" } of web\n");
        let missing = Some(r#"operator = "read""#.to_owned());
        let reason = Reason { allow: false, rule: None, policies: Vec::new(), missing };
        assert_eq!(
            explanation(&reason),
            "Denied by the default policy: no rule of the token is about it\n\
             A policy with this rule would allow it: operator = \"read\"\n"
        );
    }
}
