//! Connects to a running datacenter with the addresses, the CA and the management token in the folder of `secure init`.

use super::address::Address;
use super::folder::{Folder, MANAGEMENT_TOKEN};
use super::{HTTPS_PORT, files};
use crate::cli::args::flag_value;
use crate::cli::client::{Client, Options};
use crate::cli::verb::{CommandError, Environment};
use clap::ArgMatches;
use clap::parser::ValueSource;
use lictor_client::{Agent as _, Request};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

/// How many servers are asked for the primary before the folder's files are used instead.
const SERVERS_MAX: usize = 4;
/// The timeout for asking one server for the primary.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The flags and variables that select a datacenter and override the folder's connection settings.
#[derive(Clone, Copy)]
pub(super) struct Connector<'a> {
    pub(super) matches: &'a ArgMatches,
    pub(super) environment: &'a Environment,
}

impl Connector<'_> {
    /// The datacenter that `-datacenter` names, or else the primary.
    pub(super) fn selected(self) -> Result<Folder, CommandError> {
        flag_value(self.matches, "datacenter").map_or_else(|| self.primary(), |name| Folder::named(self.matches, &name))
    }

    /// The primary datacenter's folder. Only added datacenters are asked: after a promotion, the first may be wrong.
    pub(super) fn primary(self) -> Result<Folder, CommandError> {
        let mut added = Folder::all(self.matches)?;
        let first = added.remove(0);
        let primary_known_to = |folder: &Folder, server: Address| {
            let agent = self.probe(folder, &server, Request::get("/v1/agent/self"))?;
            let config = &agent["Config"];
            if config["Server"] == true { config["PrimaryDatacenter"].as_str().map(str::to_owned) } else { None }
        };
        let servers =
            added.iter().flat_map(|folder| folder.servers().into_values().map(move |server| (folder, server)));
        let running = servers.take(SERVERS_MAX).find_map(|(folder, server)| primary_known_to(folder, server));
        let is_primary = |folder: &Folder| {
            running.clone().or_else(|| folder.setting("/primary_datacenter")).is_some_and(|name| folder.is_of(&name))
        };
        Ok(added.into_iter().find(is_primary).unwrap_or(first))
    }

    /// The response of the first of the folder's servers that gives one in time.
    pub(super) fn probe_any(self, folder: &Folder, request: &Request) -> Option<Value> {
        folder.servers().values().take(SERVERS_MAX).find_map(|server| self.probe(folder, server, request.clone()))
    }

    /// Sends a read to one server, and returns its JSON. `None` on any failure, since the cluster need not be running.
    pub(super) fn probe(self, folder: &Folder, server: &Address, request: Request) -> Option<Value> {
        // The environment may name an agent of another cluster, which must not get this folder's token.
        let given =
            |name: &str| if name.starts_with("client-") || name.starts_with("token") { self.flag(name) } else { None };
        let env = |name: &str| {
            let is_credential = name.contains("_CLIENT_") || name.contains("_TOKEN");
            let value = if is_credential { self.variable(name) } else { None };
            value.or_else(|| default(folder, server, name))
        };

        let client = Client::new(Options::resolve(&given, false, &env).ok()?).ok()?;
        client.block_on(async { timeout(PROBE_TIMEOUT, client.send(request)).await }).ok()?.ok()?.json().ok()
    }

    fn client(self, folder: &Folder, server: &Address) -> Result<Client, CommandError> {
        let env = |name: &str| self.variable(name).or_else(|| default(folder, server, name));
        Ok(Client::new(Options::resolve(&|name| self.flag(name), false, &env)?)?)
    }

    /// The value of a client flag. `-datacenter` is withheld, since here it selects files and is not sent in requests.
    fn flag(self, name: &str) -> Option<String> {
        if name == "datacenter" { None } else { self.matches.try_get_one::<String>(name).ok().flatten().cloned() }
    }

    fn variable(self, name: &str) -> Option<String> {
        (self.environment.env)(name).filter(|value| !value.is_empty())
    }

    /// Whether `-folder` is given, or its default exists.
    fn has_folder(self) -> bool {
        self.matches.value_source("folder") != Some(ValueSource::DefaultValue)
            || flag_value(self.matches, "folder").is_some_and(|path| Path::new(&path).exists())
    }

    /// As [`Self::selected`], for a command that also works without a folder.
    pub(super) fn selected_if_any(self) -> Result<Option<Folder>, CommandError> {
        self.has_folder().then(|| self.selected()).transpose()
    }

    /// A client whose requests go to the selected datacenter, with or without a folder.
    pub(super) fn open(self) -> Result<Client, CommandError> {
        self.open_with(self.selected_if_any()?.as_ref())
    }

    /// As [`Self::open`], with the result of [`Self::selected_if_any`].
    pub(super) fn open_with(self, folder: Option<&Folder>) -> Result<Client, CommandError> {
        let Some(folder) = folder else { return self.environment.client(self.matches) };
        // The environment may name an agent of another datacenter.
        Ok(self.connect(folder)?.with_datacenter(flag_value(self.matches, "datacenter")))
    }

    /// A client of the first server in the folder that responds, unless flags or the environment name an agent.
    pub(super) fn connect(self, folder: &Folder) -> Result<Client, CommandError> {
        let mut failure = CommandError::Refused(format!("{} names no server", folder.path.display()));
        for server in folder.servers().into_values() {
            let client = self.client(folder, &server)?;
            match client.get::<String>("/v1/status/leader", &[]) {
                Ok(_) => return Ok(client),
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }
}

/// The datacenter of the client's agent, which must be the `expected` one, if any.
pub(super) fn datacenter(client: &Client, expected: Option<&str>) -> Result<String, CommandError> {
    let own = client.get::<Vec<String>>("/v1/catalog/datacenters", &[])?.into_iter().next().unwrap_or_default();
    match expected {
        Some(expected) if !expected.eq_ignore_ascii_case(&own) => Err(CommandError::Refused(format!(
            "the agent is in datacenter {own}, not in {expected}: name a server of {expected} with -http-addr"
        ))),
        _ => Ok(own),
    }
}

/// The value that the folder supplies for an unset environment variable: the address, the token or the CA file.
fn default(folder: &Folder, server: &Address, variable: &str) -> Option<String> {
    match variable {
        "CONSUL_HTTP_ADDR" => Some(format!("https://{}", server.with_port(HTTPS_PORT))),
        "CONSUL_HTTP_TOKEN" => Some(files::read(&folder.operator().join(MANAGEMENT_TOKEN)).ok()?.trim().to_owned()),
        "CONSUL_CACERT" => folder.ca_files().first().filter(|ca| ca.exists()).map(|ca| ca.display().to_string()),
        _ => None,
    }
}
