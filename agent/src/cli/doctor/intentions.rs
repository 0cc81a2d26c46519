//! `doctor -from`: what the intentions decide about a caller.

use super::chain;
use super::report::{Finding, Report};
use crate::cli::client::Client;
use lictor_api::http::wire::argument;
use lictor_mesh::{Data, Intentions, Resource};

pub(super) fn examine(client: &Client, caller: &str, service: &str, is_http: bool, report: &mut Report) {
    match chain::read(client, &Resource::Intentions(service.to_owned())) {
        Ok(Data::Intentions(intentions)) => judge(&intentions, caller, service, is_http, report),
        Ok(_) => report.unexamined(format!("The intentions of {service}: the response has none.")),
        Err(error) => report.unexamined(format!("The intentions of {service}: {error}")),
    }
}

fn judge(intentions: &Intentions, caller: &str, service: &str, is_http: bool, report: &mut Report) {
    let title = format!("Calls from {caller} to {service} are denied");
    let command = format!("lictor intention create -replace -allow {} {}", argument(caller), argument(service));
    let remedy = format!("If they should be allowed, run `{command}`.");
    let denied = |cause: String, remedy: &str| Finding::critical("intention-denies", &title, cause, remedy);

    let Some(intention) = intentions.of(caller) else {
        if intentions.allows_by_default {
            return report
                .notes
                .push(format!("No intention matches {caller} => {service}, and the default allows it."));
        }
        return report.add(denied("no intention matches, and the default is to deny".to_owned(), &remedy));
    };

    let name = format!("intention {} => {}", intention.source_name, intention.destination_name);
    if intention.allows_connection() {
        report.notes.push(format!("The {name} allows the calls to {service}."));
    } else if intention.permissions.is_empty() {
        let jwt = if intentions.requires_jwt { ", or requires a JWT, which no proxy verifies" } else { "" };
        report.add(denied(format!("the {name} denies them{jwt}"), &remedy));
    } else if is_http {
        let default = if intentions.allows_by_default { "allowed" } else { "denied" };
        report
            .notes
            .push(format!("The {name} decides by the first matching permission. Other requests are {default}."));
        for permission in &intention.permissions {
            report.notes.push(format!("  {} {}", permission.action, serde_json::json!(permission.http)));
        }
    } else {
        let cause = format!("the {name} has permissions for HTTP, but the service's protocol is tcp");
        report.add(denied(cause, "Set the Protocol in its service-defaults, or replace the permissions by an Action."));
    }
}
