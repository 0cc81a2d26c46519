//! `health`: the instances of a service, or the counts of all services.

mod instance;
mod report;

use super::args::{flag_value, flag_values, is_on, texts};
use super::client::{self, Client, ClientError};
use super::format::{self, Format};
use super::troubles;
use super::verb::{CommandError, Environment, Output};
use super::watch::{self, WatchQuery, Watcher};
use crate::cli::votes::{self, MonitoredCheck};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgMatches, Command};
use instance::Instance;
use lictor_api::http::wire::{ServiceHealth, WireTrouble};
use lictor_catalog::model::{Status, Token, folded};
use lictor_client::rows::HealthEntry;
use lictor_config::flags::switch;
use report::{Report, Verdicts};
use serde::Deserialize;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const ALL_INSTANCES: &str = "/v1/health/services";

pub(crate) fn arguments(command: Command) -> Command {
    let service = Arg::new("service").value_name("SERVICE").value_parser(NonEmptyStringValueParser::new());
    let command = command.args([
        service.help("List this service's instances, instead of counting those of all services"),
        texts("tag", "TAG", "Only instances with this tag (repeatable)"),
        switch("passing", "Only instances whose checks all pass"),
        switch("watch", "Print again after each change, until Ctrl-C"),
        format::flag(),
    ]);
    client::leader_options(command).after_help(
        "The exit code is 0 if all instances pass (with -passing: at least one), 2 if one does not, there is none or a service is down or lost, \
         3 if ACLs may hide the instances that decide this, and 1 if the request fails.",
    )
}

/// The troubles for one report. They are read when they are first needed.
#[derive(Default)]
struct Troubles(OnceCell<Vec<WireTrouble>>);

impl Troubles {
    fn get(&self, client: &Client) -> Result<&[WireTrouble], ClientError> {
        if let Some(troubles) = self.0.get() {
            return Ok(troubles);
        }
        let troubles = client.block_on(troubles::read(client))?;
        Ok(self.0.get_or_init(|| troubles))
    }
}

/// The instances that the command line selects.
struct Selection {
    service: Option<String>,
    tags: Vec<String>,
    only_passing: bool,
}

impl Selection {
    fn path(&self) -> String {
        // With the per-service endpoint, other services neither wake a blocking query nor mark it as filtered.
        let of_service = |name| format!("/v1/health/service/{}", client::escape(name));
        self.service.as_deref().map_or_else(|| ALL_INSTANCES.to_owned(), of_service)
    }

    fn includes(&self, instance: &Instance) -> bool {
        let has_tag = |wanted: &String| instance.tags.iter().any(|tag| folded(tag) == folded(wanted));
        self.tags.iter().all(has_tag) && (!self.only_passing || instance.status == Status::Passing)
    }

    /// The monitored checks of these instances and their nodes.
    fn votes(&self, client: &Client, instances: &[Instance]) -> Vec<MonitoredCheck> {
        let Some(service) = &self.service else { return Vec::new() };
        if instances.is_empty() {
            return Vec::new();
        }

        let shown: BTreeSet<_> =
            instances.iter().flat_map(|instance| [(&*instance.node, &*instance.id), (&*instance.node, "")]).collect();
        let read = votes::of_service(client, service)
            .inspect_err(|error| watch::warn(&format!("Warning: cannot read the votes of monitors: {error}")));
        read.into_iter().flatten().filter(|check| shown.contains(&(&check.node, &check.service_id))).collect()
    }

    /// The health of whole services according to the troubles. `None` if the flags exclude some instances.
    fn verdicts(&self, client: &Client, troubles: &Troubles) -> Option<Verdicts> {
        if self.only_passing || !self.tags.is_empty() {
            return None;
        }
        let read = troubles.get(client);
        let troubles =
            read.inspect_err(|error| watch::warn(&format!("Warning: cannot read the troubles: {error}"))).ok()?;
        if troubles.iter().any(|trouble| trouble.condition == WireTrouble::NO_CATALOG) {
            return None;
        }
        let lost = troubles.iter().filter(|trouble| trouble.condition == WireTrouble::NO_INSTANCES);
        let is_selected = |name: &String| self.service.as_ref().is_none_or(|own| folded(own) == folded(name));
        let lost = lost.map(|trouble| trouble.service.clone()).filter(is_selected).collect();
        Some(Verdicts { health: ServiceHealth::of_services(troubles), lost })
    }

    /// The selected instances in a response from [`Self::path`].
    fn instances(&self, client: &Client, body: &[u8]) -> Result<Vec<Instance>, ClientError> {
        let mut instances: Vec<Instance> = match self.service {
            Some(_) => client.parse::<Vec<HealthEntry>>(body)?.into_iter().map(Instance::from).collect(),
            None => client.parse(body)?,
        };
        instances.retain(|instance| self.includes(instance));
        if self.service.is_some()
            && !instances.is_empty()
            && let Err(error) = add_details(client, &mut instances)
        {
            watch::warn(&format!("Warning: cannot read since when the statuses hold: {error}"));
        }
        Ok(instances)
    }
}

/// Fills in `since` and `proxy_of` from lictor's own endpoint. `since` stays empty where the status has changed between the two reads.
fn add_details(client: &Client, instances: &mut [Instance]) -> Result<(), ClientError> {
    // Filters are case-sensitive, and service names are not.
    let condition = |instance: &Instance| format!("Service.Service == {}", serde_json::json!(instance.service));
    let conditions: BTreeSet<String> = instances.iter().map(condition).collect();
    let dated: Vec<Instance> = client.get(ALL_INSTANCES, &[("filter", Vec::from_iter(conditions).join(" or "))])?;
    let dated = BTreeMap::from_iter(dated.iter().map(|instance| ((&instance.node, &instance.id), instance)));
    for instance in instances {
        let Some(&other) = dated.get(&(&instance.node, &instance.id)) else { continue };
        instance.proxy_of.clone_from(&other.proxy_of);
        if other.status == instance.status {
            instance.since.clone_from(&other.since);
        }
    }
    Ok(())
}

fn add_failures_of_proxies(instances: &mut [Instance], troubles: &[WireTrouble]) {
    for trouble in troubles.iter().filter(|trouble| trouble.of_proxies) {
        let failing = BTreeSet::from_iter(trouble.instances.iter().map(|instance| (&*instance.node, &*instance.id)));
        for instance in instances.iter_mut().filter(|instance| failing.contains(&(&*instance.node, &*instance.id))) {
            instance.add_failure_of_proxy(trouble);
        }
    }
}

/// Whether ACLs may hide instances without a mark on the response, as they do from anonymous callers.
fn may_hide_silently(client: &Client, troubles: &Troubles, names_datacenter: bool) -> Result<bool, ClientError> {
    #[derive(Deserialize)]
    struct Caller {
        #[serde(rename = "AccessorID")]
        accessor: Uuid,
    }
    match client.get::<Caller>("/v1/acl/token/self", &[]) {
        Ok(caller) if caller.accessor != Token::ANONYMOUS => Ok(false),
        // ACLs are disabled.
        Err(ClientError::Status { status: 401, .. }) => Ok(false),
        // A local token is anonymous in another datacenter, and the list of troubles does not show that.
        _ if names_datacenter => Ok(true),
        _ => Ok(troubles.get(client)?.iter().any(|trouble| trouble.kind == WireTrouble::VISIBILITY)),
    }
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let client = environment.client(matches)?;
    let selection = Selection {
        service: matches.get_one("service").cloned(),
        tags: flag_values(matches, "tag"),
        only_passing: is_on(matches, "passing"),
    };

    let watched = WatchQuery::list(&selection.path());
    // Not retried, even in a watch: a wrong address or token is a mistake in the command.
    let first = watched.send(&client).map_err(CommandError::context("Error reading health"))?;

    let may_hide =
        |troubles: &Troubles| may_hide_silently(&client, troubles, flag_value(matches, "datacenter").is_some());
    let render = |body: &[u8], troubles: &Troubles, is_filtered: bool| -> Result<Output, CommandError> {
        let mut instances = selection.instances(&client, body)?;
        let verdicts = selection.verdicts(&client, troubles);
        if verdicts.is_some() && selection.service.is_some() {
            add_failures_of_proxies(&mut instances, troubles.get(&client)?);
        }
        Ok(Report {
            verdicts,
            selection: &selection,
            votes: selection.votes(&client, &instances),
            reported: votes::reported(&client, selection.service.as_deref())
                .inspect_err(|error| watch::warn(&format!("Warning: cannot read the reports of callers: {error}")))
                .unwrap_or_default(),
            instances,
            is_complete: !is_filtered,
        }
        .render(format, environment.bold))
    };

    if !is_on(matches, "watch") {
        let troubles = Troubles::default();
        let may_hide = may_hide(&troubles).map_err(CommandError::context("Error reading the caller's permissions"))?;
        return render(&first.body, &troubles, first.is_filtered() || may_hide);
    }

    let mut watcher = Watcher::new(&client, watched);
    let mut last = None;
    loop {
        let body = client.block_on(watcher.next(watch::warn))?;
        let troubles = Troubles::default();
        // Permissions can change during a watch.
        let output = render(body.as_bytes(), &troubles, watcher.is_filtered() || may_hide(&troubles).unwrap_or(true))?;
        if last.as_ref() == Some(&output) {
            continue;
        }
        if !watch::print_update(&output, format)? {
            return Ok(Output::default());
        }
        last = Some(output);
    }
}
