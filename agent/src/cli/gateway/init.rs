//! `gateway init`: declares a gateway, and changes only what its flags name.

use super::acme::{Automatic, CHALLENGE_PORT};
use super::entries::{self, Draft, Entries, Plan, list};
use super::error::GatewayError;
use super::{route, selecting_flag, token};
use crate::cli::args::{flag_value, is_on, repeated_flags, selector, shell_word, text};
use crate::cli::verb::{CommandError, Environment, Output, warning_lines};
use clap::{ArgMatches, Command, value_parser};
use lictor_base::list::examples;
use lictor_catalog::acme::LETS_ENCRYPT;
use lictor_catalog::mesh::gateway::{ACME_KIND, GatewayEntries, Table};
use lictor_catalog::mesh::{ConfigEntry, Kind};
use lictor_config::flags::switch;
use lictor_pki::PrivateKey;
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::path::Path;

/// One of the two listeners that this command declares.
#[derive(Clone, Copy)]
struct Scheme {
    /// The scheme of URLs, and the name of the listener.
    name: &'static str,
    default_port: u16,
    has_tls: bool,
}

const HTTP: Scheme = Scheme { name: "http", default_port: 80, has_tls: false };
const HTTPS: Scheme = Scheme { name: "https", default_port: 443, has_tls: true };

/// The absolute paths of a certificate and its key.
struct Files {
    chain: String,
    key: String,
}

pub(super) fn arguments(command: Command) -> Command {
    let port = |name, help| text(name, "PORT", help).value_parser(value_parser!(u16).range(1..));
    entries::arguments(command.args([
        port("http-port", "Port for plain HTTP; 80 for a new gateway"),
        port("https-port", "Port for HTTPS; 443 when the first certificate is added"),
        selector("cert", "FILE", "Certificate chain in PEM, as a path on the gateways' machines").requires("key"),
        selector("key", "FILE", "Private key in PEM, as a path on the gateways' machines").requires("cert"),
        switch("acme", "Get a certificate for each published host from Let's Encrypt, and renew it"),
        selector("acme-directory", "URL", "As -acme, from the CA with this ACME directory"),
        switch("accept-terms", "Agree to that CA's terms of service"),
        selector("token-sink-file", "FILE", "Write a token for the gateway to this file, unless it has one"),
    ]))
}

pub(super) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let entries = Entries::connect(matches, environment)?;
    let sink = flag_value(matches, "token-sink-file");
    if entries.prints && sink.is_some() {
        return Err(CommandError::usage("-print writes nothing, and so no token; leave out -token-sink-file"));
    }
    let mut notes = String::new();
    let paths = flag_value(matches, "cert").zip(flag_value(matches, "key"));
    let files = paths.map(|(chain, key)| Files::check(&chain, &key, &mut notes)).transpose()?;

    let mut output = entries.commit(|| plan(&entries, matches, files.as_ref()))?;
    output.stderr += &notes;
    if entries.prints {
        return Ok(output);
    }
    let table = entries.table()?;
    output.stderr += &plain_hosts(&table);
    if table.has_acme() {
        output.stderr += &acme_notes(&entries, &table);
    }

    let mut next = format!("lictor gateway run{}", selecting_flag(&entries.gateway));
    match sink.map(|path| token::provide(&entries.client, &entries.gateway, &path).map(|line| (path, line))) {
        Some(Ok((path, line))) => {
            output.stdout.extend(line.bytes());
            next += &format!(" -token-file={}", shell_word(&path));
        }
        Some(Err(error)) => return Ok(Output { stdout: output.stdout, ..error.output() }),
        None => {}
    }
    let publish = format!("lictor gateway publish{}{}", selecting_flag(&entries.gateway), repeated_flags(matches));
    output.stdout.extend(format!("On each public machine, run: {next}\nThen: {publish} SERVICE HOST\n").bytes());
    Ok(output)
}

fn plan(entries: &Entries, matches: &ArgMatches, files: Option<&Files>) -> Result<Plan, CommandError> {
    let mut gateway = entries.draft(Kind::ApiGateway, &entries.gateway)?;
    if let Some(stored) = gateway.stored().filter(|stored| stored.name() != entries.gateway) {
        return Err(GatewayError::Spelling(stored.name().to_owned()).into());
    }
    if gateway.stored().is_none() && !entries.gateway.bytes().all(is_name_byte) {
        return Err(GatewayError::Name(gateway.name).into());
    }

    let before = bind(&gateway.name, gateway.stored().cloned());
    let [http_port, https_port] = ["http-port", "https-port"].map(|flag| matches.get_one::<u16>(flag).copied());

    let listeners = list(&mut gateway.document, "Listeners");
    let mut placed = Vec::new();
    if http_port.is_some() || !before.is_declared() {
        placed.push((HTTP, HTTP.place(&before, listeners, http_port)?));
    }
    let mut drafts = Vec::new();
    let wants_acme = is_on(matches, "acme") || flag_value(matches, "acme-directory").is_some();
    if is_on(matches, "accept-terms") && !wants_acme {
        return Err(CommandError::usage("-accept-terms needs -acme or -acme-directory"));
    }
    if https_port.is_some() || files.is_some() || wants_acme {
        if files.is_none() && !wants_acme && HTTPS.find(&before)?.is_none() {
            return Err(GatewayError::NoCertificate.into());
        }
        let positions = HTTPS.place(&before, listeners, https_port)?;
        if let Some(files) = files {
            drafts.push(files.attach(entries, &mut listeners[positions[0]])?);
        }
        if wants_acme {
            attach_acme(matches, &mut listeners[positions[0]])?;
        }
        placed.push((HTTPS, positions));
    }
    placed.iter().try_for_each(|(scheme, positions)| scheme.check_port(listeners, positions))?;

    let report =
        format!("The gateway {:?} has {}.\n", gateway.name, ports(&bind(&gateway.name, Some(gateway.entry()?))));
    drafts.push(gateway);
    Ok(Plan { drafts, report })
}

/// Makes a listener name a CA. Without `-acme-directory`, it keeps the one that it has.
fn attach_acme(matches: &ArgMatches, listener: &mut Value) -> Result<(), GatewayError> {
    let references = list(&mut listener["TLS"], "Certificates");
    let present = references.iter().find(|known| known["Kind"] == ACME_KIND).and_then(|known| known["Name"].as_str());
    let directory = flag_value(matches, "acme-directory").unwrap_or_else(|| present.unwrap_or(LETS_ENCRYPT).to_owned());
    if present == Some(&directory) {
        return Ok(());
    }
    if !is_on(matches, "accept-terms") {
        return Err(GatewayError::Terms(directory));
    }
    references.retain(|known| known["Kind"] != ACME_KIND);
    references.push(json!({"Kind": ACME_KIND, "Name": directory}));
    Ok(())
}

/// Whether the token's template accepts this byte in a name.
const fn is_name_byte(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_')
}

/// The listeners of a gateway's entry, without routes and certificates.
fn bind(name: &str, entry: Option<ConfigEntry>) -> Table {
    let entries = entry.into_iter().map(Into::into).collect();
    Table::bind(GatewayEntries { name: name.to_owned(), entries, ..GatewayEntries::default() })
}

/// A table's listeners in words.
pub(super) fn ports(table: &Table) -> String {
    let ports = table.listeners.iter().map(|(port, listener)| {
        let protocol = match (listener.routes.hosts().is_some(), listener.tls.is_some()) {
            (true, true) => "HTTPS",
            (true, false) => "HTTP",
            (false, true) => "TLS",
            (false, false) => "TCP",
        };
        format!("{protocol} on port {port}")
    });
    Vec::from_iter(ports).join(", ")
}

/// What may keep the gateway from getting automatic certificates, one line for each cause.
fn acme_notes(entries: &Entries, table: &Table) -> String {
    let obstacles = match Automatic::read(&entries.client, &entries.gateway, &[]) {
        Ok(automatic) => automatic.obstacles(table),
        Err(error) => vec![format!("whether the servers can store certificates was not checked: {error}")],
    };
    let mut notes = warning_lines(&obstacles);
    if obstacles.is_empty() && !table.listeners.contains_key(&CHALLENGE_PORT) {
        notes += "The CA connects to port 80 of each host, so a load balancer must lead that to the gateway.\n";
    }
    notes
}

/// A note on the hosts that were published before TLS. They are not moved, since the certificate may not cover them.
fn plain_hosts(table: &Table) -> String {
    let is_plain = |port| table.listeners.get(&port).is_some_and(|listener| listener.tls.is_none());
    let hosts = table.hosts().filter(|(port, host, rules)| {
        is_plain(*port) && rules.iter().any(|rule| route::is_own(&table.source.name, host, &rule.route))
    });
    let hosts = Vec::from_iter(hosts.map(|(_, host, _)| host));
    if hosts.is_empty() || route::secure_listener(table, "").is_none() {
        return String::new();
    }
    format!(
        "Still served in plain text too: {}. Publish a host again to redirect it to HTTPS.\n",
        examples(hosts.iter())
    )
}

impl Scheme {
    /// The port of the listener that this scheme's flags refer to: the one with its name, or else the only one.
    fn find(self, table: &Table) -> Result<Option<u16>, GatewayError> {
        let all = table.listeners.iter().filter(|(_, listener)| listener.routes.hosts().is_some());
        let all = Vec::from_iter(all.filter(|(_, listener)| listener.tls.is_some() == self.has_tls));
        let named = all.iter().find(|(_, listener)| listener.names.iter().any(|name| name == self.name));
        match (named, &all[..]) {
            (Some((port, _)), _) | (None, [(port, _)]) => Ok(Some(**port)),
            (None, []) => Ok(None),
            (None, _) => Err(GatewayError::SeveralListeners(self.name)),
        }
    }

    /// Adds this scheme's listener, or moves those of its port to `port`. Returns their positions, at least one.
    fn place(self, before: &Table, listeners: &mut Vec<Value>, port: Option<u16>) -> Result<Vec<usize>, GatewayError> {
        let Some(present) = self.find(before)? else {
            let port = port.unwrap_or(self.default_port);
            let is_taken = listeners.iter().any(|listener| listener["Name"] == self.name);
            let name = if is_taken { format!("{}-{port}", self.name) } else { self.name.to_owned() };
            listeners.push(json!({"Name": name, "Port": port, "Protocol": "http"}));
            return Ok(vec![listeners.len() - 1]);
        };

        let names = &before.listeners[&present].names;
        let positions = (0..listeners.len()).filter(|at| names.iter().any(|name| listeners[*at]["Name"] == **name));
        let positions = Vec::from_iter(positions);
        for position in &positions {
            listeners[*position]["Port"] = port.unwrap_or(present).into();
        }
        Ok(positions)
    }

    /// Fails if another listener has the port of those at `positions`, since the two would become one.
    fn check_port(self, listeners: &[Value], positions: &[usize]) -> Result<(), GatewayError> {
        let port = &listeners[positions[0]]["Port"];
        let mut others = listeners.iter().enumerate().filter(|(at, _)| !positions.contains(at));
        others.find(|(_, other)| other["Port"] == *port).map_or(Ok(()), |(_, other)| {
            let listener = other["Name"].as_str().unwrap_or_default().to_owned();
            Err(GatewayError::PortTaken { port: port.to_string(), listener, scheme: self.name })
        })
    }
}

impl Files {
    /// Makes the paths absolute, and checks the pair if it can be read on this machine.
    fn check(chain: &str, key: &str, notes: &mut String) -> Result<Self, GatewayError> {
        let (chain_path, chain) = read("cert", chain)?;
        let (key_path, key) = read("key", key)?;
        let chain = chain.map(|pem| lictor_pki::certificates(pem.as_bytes()));
        if chain.as_ref().is_some_and(Vec::is_empty) {
            return Err(GatewayError::Chain(chain_path));
        }
        let key = key.map(|pem| PrivateKey::from_pem(&pem)).transpose();

        match chain.zip(key.map_err(|error| GatewayError::Key(key_path.clone(), error))?) {
            Some((chain, key)) => {
                _ = key.certified(chain).or(Err(GatewayError::Pair(chain_path.clone(), key_path.clone())))?
            }
            None => *notes += "The certificate and its key cannot be read on this machine, and were not checked.\n",
        }
        Ok(Self { chain: chain_path, key: key_path })
    }

    /// The entry with these paths. `listener` gets a reference to it, and keeps its other certificates.
    fn attach(&self, entries: &Entries, listener: &mut Value) -> Result<Draft, CommandError> {
        let kind = Kind::FileSystemCertificate;
        let mut draft = entries.draft(kind, &format!("{}-certificate", entries.gateway))?;
        draft.document["Certificate"] = self.chain.as_str().into();
        draft.document["PrivateKey"] = self.key.as_str().into();

        let references = list(&mut listener["TLS"], "Certificates");
        if !references.iter().any(|known| known["Kind"] == kind.as_str() && known["Name"] == draft.name) {
            references.push(json!({"Kind": kind, "Name": draft.name}));
        }
        Ok(draft)
    }
}

/// The absolute path of a flag's file, and its text unless it is missing or private here.
fn read(flag: &'static str, path: &str) -> Result<(String, Option<String>), GatewayError> {
    let unreadable = |error| GatewayError::Unreadable(flag, path.to_owned(), error);
    let is_relative = !Path::new(path).has_root();
    let text = match lictor_config::encoding::read_text(Path::new(path)) {
        Ok(text) => Some(text),
        Err(error) => match error.kind() {
            ErrorKind::NotFound if is_relative => return Err(GatewayError::RelativePath(flag, path.to_owned())),
            ErrorKind::NotFound | ErrorKind::PermissionDenied => None,
            _ => return Err(unreadable(error)),
        },
    };
    // Links are not resolved, since a renewal often replaces their targets.
    let absolute = if is_relative { std::path::absolute(path).map_err(unreadable)? } else { path.into() };
    Ok((absolute.to_string_lossy().into_owned(), text))
}
