//! `gateway status`: a gateway's table, with what the catalog knows about its services and instances. The number of
//! requests does not depend on the number of hosts.

use super::acme::{Automatic, HostCertificate, challenge_obstacle};
use super::error::GatewayError;
use super::{Running, init, selecting_flag};
use crate::cli::client::{self, Client, ClientError, HiddenRows, NO_CALLER};
use crate::cli::format::{self, Format};
use crate::cli::table::{self, printable};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_api::http::wire::{Publication, rfc3339};
use lictor_catalog::mesh::gateway::{CertificateSource, Table};
use lictor_catalog::mesh::or;
use lictor_catalog::model::{Status, folded};
use lictor_client::{Request, rows};
use lictor_runtime::os::clock::unix_ms;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of hosts without a certificate whose name and port are tried.
const PROBED_MAX: usize = 8;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct GatewayStatus {
    name: String,
    /// The ports in words.
    listeners: String,
    addresses: Vec<Publication>,
    /// The instances of each service; `None` if none is visible and ACLs may hide some.
    services: BTreeMap<String, Option<Instances>>,
    certificates: Vec<Certificate>,
    gateways: Vec<Gateway>,
    problems: Vec<String>,
    /// What the token may not see.
    hidden: Vec<String>,
}

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Instances {
    healthy: usize,
    total: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Certificate {
    name: String,
    /// The path on the gateways' machines, if it is a file.
    file: String,
    /// The directory of its CA, if it is automatic. Its name is then its host.
    directory: String,
    /// The end of its validity. For a file, the earliest that any gateway reports.
    expires: Option<String>,
    error: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Gateway {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    status: &'static str,
    connect: bool,
}

pub(super) fn arguments(command: Command) -> Command {
    client::server_options(command.args([super::name_flag(), format::flag()]))
}

pub(super) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let name = super::name(matches);
    let client = environment.client(matches)?;
    let context = || CommandError::context(format!("Error reading the gateway {name:?}"));
    let table = super::read_table(&client, &name, &[]).map_err(context())?;
    if !table.is_declared() {
        return Err(GatewayError::Undeclared(name).into());
    }

    let status = GatewayStatus::read(&client, &table).map_err(context())?;
    Ok(if format == Format::Json { format::json(&status) } else { Output::table(status.text(environment.bold)) })
}

impl GatewayStatus {
    fn read(client: &Client, table: &Table) -> Result<Self, ClientError> {
        let name = &table.source.name;
        let (running, hides_gateways) = Running::read(client, name)?;
        let (counts, hides_instances) = count_instances(client)?;
        let count = |service: &str| {
            counts.get(&*folded(service)).copied().or_else(|| (!hides_instances).then(Instances::default))
        };

        let mut problems = Vec::new();
        if running.is_empty() && !hides_gateways {
            problems.push(format!("the gateway does not run; start `lictor gateway run{}`", selecting_flag(name)));
        }
        for Running { entry, report, .. } in &running {
            let texts = report.failures.iter().chain(&report.warnings);
            problems.extend(texts.map(|text| format!("on {}, {text}", entry.node.name)));
        }
        problems.extend(table.problems.iter().map(ToString::to_string));

        let sources = table.listeners.values().flat_map(|listener| &listener.tls).flat_map(|tls| &tls.certificates);
        let sources = BTreeMap::from_iter(sources.map(|source| ((&source.name, source.is_file), source)));
        let mut certificates = Vec::from_iter(sources.values().map(|source| Certificate::of(source, &running)));
        match table.has_acme().then(|| Automatic::read(client, name, &running)) {
            Some(Ok(automatic)) => add_automatic(&automatic, table, &mut certificates, &mut problems),
            Some(Err(error)) => problems.push(format!("the automatic certificates cannot be read: {error}")),
            None => {}
        }
        let hidden = [
            (hides_gateways, "Running gateways may be missing: the token needs node:read on their nodes."),
            (hides_instances, "Instances may be missing: the token needs service:read and node:read on them."),
        ];
        Ok(Self {
            name: name.clone(),
            listeners: init::ports(table),
            addresses: Publication::list(table),
            services: table.services.keys().map(|service| (service.clone(), count(service))).collect(),
            certificates,
            gateways: running.iter().map(Gateway::of).collect(),
            problems,
            hidden: hidden.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect(),
        })
    }

    fn text(&self, bold: bool) -> String {
        let addresses = self.addresses.iter().map(|row| self.address_row(row));
        let certificates = self.certificates.iter().map(|Certificate { name, file, directory, expires, error }| {
            let source = or(file, or(directory, "inline"));
            [name.as_str(), source, expires.as_deref().unwrap_or("unknown"), error].map(str::to_owned).to_vec()
        });
        let gateways = self.gateways.iter().map(|Gateway { id, node, address, status, connect }| {
            [id.as_str(), node, address, status, if *connect { "yes" } else { "no" }].map(str::to_owned).to_vec()
        });

        let mut text = printable(&format!("The gateway {:?} has {}.", self.name, self.listeners)) + "\n";
        if self.addresses.is_empty() {
            text += "Nothing is published.\n";
        }
        for (heads, rows) in [
            (&["Address", "Service", "Healthy", "Note"][..], Vec::from_iter(addresses)),
            (&["Certificate", "Source", "Expires", "Error"], certificates.collect()),
            (&["Gateway", "Node", "Address", "Status", "Connect"], gateways.collect()),
            (&["Problem"], self.problems.iter().map(|problem| vec![problem.clone()]).collect()),
        ] {
            if !rows.is_empty() {
                text = text + "\n" + &table::render(heads, &rows, bold);
            }
        }
        if !self.hidden.is_empty() {
            text += &format!("\n{}\n", self.hidden.join("\n"));
        }
        text
    }

    fn address_row(&self, row: &Publication) -> Vec<String> {
        let counts = row.services.iter().map(|service| match self.services.get(service).copied().flatten() {
            Some(Instances { healthy, total }) => format!("{healthy} of {total}"),
            None => "unknown".to_owned(),
        });
        let redirect = (!row.redirect.is_empty()).then(|| format!("redirects to {}", row.redirect));
        let notes = [row.conditions.clone(), row.problem.clone()].into_iter().chain(redirect);
        let notes = Vec::from_iter(notes.filter(|note| !note.is_empty())).join("; ");
        vec![row.address.clone(), row.services.join(", "), Vec::from_iter(counts).join(", "), notes]
    }
}

fn add_automatic(
    automatic: &Automatic,
    table: &Table,
    certificates: &mut Vec<Certificate>,
    problems: &mut Vec<String>,
) {
    let all = table.listeners.values().flat_map(|listener| automatic.of(listener));
    let all = BTreeMap::from_iter(all.map(|certificate| ((certificate.host, certificate.directory), certificate)));
    certificates.extend(all.values().map(Certificate::automatic));
    problems.extend(automatic.obstacles(table));

    // A host with a failure has the CA's own words.
    let untried = all.values().filter(|certificate| !certificate.is_valid() && certificate.failure.is_none());
    std::thread::scope(|scope| {
        let probes = untried.take(PROBED_MAX).map(|certificate| scope.spawn(|| challenge_obstacle(certificate.host)));
        problems.extend(Vec::from_iter(probes).into_iter().filter_map(|probe| probe.join().ok()?));
    });
}

/// Counts the instances of all services, by their folded names. Also returns whether ACLs may have hidden some.
fn count_instances(client: &Client) -> Result<(BTreeMap<String, Instances>, bool), ClientError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Row {
        service: String,
        #[serde(deserialize_with = "rows::status")]
        status: Status,
        #[serde(default)]
        retained: bool,
    }

    let response = client.send_ok(Request::get("/v1/health/services").queries([NO_CALLER]))?;
    let mut counts = BTreeMap::<_, Instances>::new();
    for Row { service, status, retained } in response.json::<Vec<Row>>()? {
        let count = counts.entry(folded(&service).into_owned()).or_default();
        count.total += 1;
        count.healthy += usize::from(retained || status != Status::Critical);
    }
    let hidden = client.block_on(client.hidden_rows(response.is_filtered(), &[("service", ""), ("node", "")]));
    Ok((counts, hidden != HiddenRows::None))
}

impl Certificate {
    fn automatic(certificate: &HostCertificate<'_>) -> Self {
        let error = match (certificate.failure, certificate.expiry_ms) {
            (Some((cause, next_ms)), _) => format!("{cause}; the next attempt is at {}", rfc3339(next_ms)),
            (None, None) => "not issued yet".to_owned(),
            (None, Some(_)) if !certificate.is_issued => "it is still from a former CA".to_owned(),
            (None, Some(_)) if certificate.is_valid() => String::new(),
            (None, Some(_)) => "it has expired".to_owned(),
        };
        Self {
            name: certificate.host.to_owned(),
            file: String::new(),
            directory: certificate.directory.to_owned(),
            expires: certificate.expiry_ms.map(rfc3339),
            error,
        }
    }

    fn of(source: &CertificateSource, running: &[Running]) -> Self {
        let (file, expiry, unknown) = if source.is_file {
            let reported = running.iter().flat_map(|gateway| &gateway.report.certificates);
            let expiry = reported.filter(|(_, name)| *name == source.name).map(|(expiry, _)| *expiry).min();
            (source.chain.clone(), expiry, "no running gateway reports that it has loaded the file")
        } else {
            let chain = lictor_pki::certificates(source.chain.as_bytes());
            let expiry = chain.first().and_then(|first| lictor_pki::validity(first)).map(|(_, end)| end);
            (String::new(), expiry, "it is damaged; write the entry again")
        };

        let expiry_ms = expiry.map(|seconds| seconds.saturating_mul(1000));
        let error = match expiry_ms {
            None => unknown,
            Some(end) if end < unix_ms() => "it has expired; replace it",
            Some(_) => "",
        };
        Self {
            name: source.name.clone(),
            file,
            directory: String::new(),
            expires: expiry_ms.map(rfc3339),
            error: error.to_owned(),
        }
    }
}

impl Gateway {
    fn of(Running { entry, status, report }: &Running) -> Self {
        Self {
            id: entry.service.id.clone(),
            node: entry.node.name.clone(),
            address: entry.address().to_owned(),
            status: status.as_str(),
            connect: report.is_in_mesh,
        }
    }
}
