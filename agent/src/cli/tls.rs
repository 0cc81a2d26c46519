//! `tls`: an authority for the agents of a cluster, and the certificates that it signs, as files in the current folder.

use super::args::{flag_value, flag_values, is_on, text, texts};
use super::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_api::ca::agents::{self, CaOptions, CertificateOptions, PemPair, SigningError};
use lictor_base::cause::cause;
use lictor_base::os;
use lictor_config::flags::switch;
use lictor_pki::PrivateKey;
use lictor_runtime::os::clock;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::Path;

/// Printed with a server's certificate, which gives access to all of the cluster's data.
const SERVER_WARNING: &str = "==> WARNING: Servers Certificates grants authority to become a
    server and access all state in the cluster including root keys
    and all ACL tokens. Do not distribute them to production hosts
    that are not server nodes. Store them as securely as CA keys.
";

pub(super) fn days(default: &'static str) -> Arg {
    text("days", "NUMBER", "Validity period in days").default_value(default).value_parser(clap::value_parser!(u32))
}

fn domain() -> Arg {
    text("domain", "NAME", "Domain of the cluster").default_value("consul")
}

pub(crate) fn ca_arguments(command: Command) -> Command {
    command
        .args([
            days("1825"),
            domain(),
            text("common-name", "NAME", "Common name of the CA; the default includes its serial number"),
            switch("name-constraint", "Restrict the CA to localhost and names under -domain"),
            texts("additional-name-constraint", "NAME", "Another domain under which it may sign; may be repeated"),
            text("cluster-id", "UUID", "Trust domain of the cluster, for its URI"),
        ])
        .after_help(
            "Writes DOMAIN-agent-ca.pem and DOMAIN-agent-ca-key.pem to the current directory. Never overwrites a file.",
        )
}

pub(crate) fn ca(matches: &ArgMatches, _: &Environment) -> Result<Output, CommandError> {
    let domain = flag_value(matches, "domain").unwrap_or_default();
    let more = flag_values(matches, "additional-name-constraint");
    let trust_domain = match flag_value(matches, "cluster-id") {
        Some(id) => Some(id.parse().map_err(|_bad| CommandError::Usage(format!("-cluster-id={id} is not a UUID")))?),
        None => None,
    };
    let limited = is_on(matches, "name-constraint");
    if !limited && !more.is_empty() {
        return Err(CommandError::usage("-additional-name-constraint requires -name-constraint"));
    }

    let new = CaOptions {
        name: flag_value(matches, "common-name").unwrap_or_default(),
        days: valid_days(matches)?,
        domains: if limited {
            [vec![domain.trim_end_matches('.').to_owned(), "localhost".to_owned()], more].concat()
        } else {
            Vec::new()
        },
        trust_domain,
    };

    let [certificate, key] = authority_files(&domain);
    free([&certificate, &key])?;
    let created = agents::generate_ca(&new, now()).map_err(refused)?;
    save(&created, &certificate, &key)
}

pub(crate) fn cert_arguments(command: Command) -> Command {
    command
        .args([
            switch("server", "For a server"),
            switch("client", "For a client agent"),
            switch("cli", "For the command line"),
            text("node", "NAME", "With -server: add NAME.server.DC.DOMAIN to the certificate"),
            text("dc", "NAME", "Datacenter").default_value("dc1"),
            domain(),
            days("365"),
            text("ca", "FILE", "Certificate of the CA; by default DOMAIN-agent-ca.pem"),
            text("key", "FILE", "Key of the CA; by default DOMAIN-agent-ca-key.pem"),
            texts("additional-dnsname", "NAME", "Additional DNS name for the certificate; may be repeated"),
            texts("additional-ipaddress", "IP", "Additional IP address for the certificate; may be repeated"),
        ])
        .after_help(
            "Writes DC-KIND-DOMAIN-N.pem and DC-KIND-DOMAIN-N-key.pem to the current directory. Never overwrites a \
             file.",
        )
}

pub(crate) fn cert(matches: &ArgMatches, _: &Environment) -> Result<Output, CommandError> {
    let kinds: Vec<&str> = ["server", "client", "cli"].into_iter().filter(|kind| is_on(matches, kind)).collect();
    let [kind] = kinds[..] else {
        return Err(CommandError::usage("Please provide either -server, -client, or -cli"));
    };
    let domain = flag_value(matches, "domain").unwrap_or_default();
    let datacenter = flag_value(matches, "dc").unwrap_or_default();
    let node = flag_value(matches, "node");
    if node.is_some() && kind != "server" {
        return Err(CommandError::usage("-node requires -server"));
    }

    let name = format!("{kind}.{datacenter}.{}", domain.trim_end_matches('.'));
    let mut names = vec![name.clone()];
    names.extend(node.map(|node| format!("{node}.{name}")));
    names.push("localhost".to_owned());
    names.extend(flag_values(matches, "additional-dnsname"));
    // A `cli` certificate is never used by a listener, so it needs no IP address.
    let mut addresses = if kind == "cli" { Vec::new() } else { vec![IpAddr::from([127, 0, 0, 1])] };
    for written in flag_values(matches, "additional-ipaddress") {
        let address = written
            .parse()
            .map_err(|_bad| CommandError::Usage(format!("-additional-ipaddress={written} is not an IP address")))?;
        addresses.push(address);
    }
    let new = CertificateOptions { names, addresses, days: valid_days(matches)?, for_agents: kind != "cli" };

    let [authority, key] = authority_files(&domain);
    let authority = flag_value(matches, "ca").unwrap_or(authority);
    let key = flag_value(matches, "key").unwrap_or(key);
    let read = |what: &str, path: &str| {
        let failed =
            |error: io::Error| CommandError::Refused(format!("Error reading {what}: open {path}: {}", cause(&error)));
        lictor_base::input::read_utf8(path).map_err(failed)
    };
    let signer = PemPair { certificate: read("CA", &authority)?, key: read("CA key", &key)? };
    // `certify` does not say what is wrong with a key.
    PrivateKey::from_pem(&signer.key).map_err(|error| CommandError::Refused(format!("{key}: {error}")))?;
    let created = agents::certify(&new, &signer, now()).map_err(refused)?;

    let files = (0..).map(|number| {
        let stem = format!("{datacenter}-{kind}-{domain}-{number}");
        [format!("{stem}.pem"), format!("{stem}-key.pem")]
    });
    let free = files.into_iter().find(|files| files.iter().all(|file| !Path::new(file).exists()));
    let [certificate, own_key] = free.unwrap_or_default();
    let saved = save(&created, &certificate, &own_key)?;

    let warning = if kind == "server" { SERVER_WARNING } else { "" };
    let mut stdout = format!("{warning}==> Using {authority} and {key}\n").into_bytes();
    stdout.extend(saved.stdout);
    Ok(Output { stdout, ..saved })
}

pub(super) fn valid_days(matches: &ArgMatches) -> Result<u32, CommandError> {
    /// Maximum life of a certificate in days: a hundred years.
    const DAYS_MAX: u32 = 36_525;
    match matches.get_one::<u32>("days").copied().unwrap_or_default() {
        days @ 1..=DAYS_MAX => Ok(days),
        days => Err(CommandError::Usage(format!("-days={days} must be from 1 to {DAYS_MAX}"))),
    }
}

pub(super) fn authority_files(domain: &str) -> [String; 2] {
    [format!("{domain}-agent-ca.pem"), format!("{domain}-agent-ca-key.pem")]
}

pub(super) fn now() -> u64 {
    clock::unix_ms() / 1000
}

pub(super) fn refused(error: SigningError) -> CommandError {
    CommandError::Refused(error.to_string())
}

fn free(files: [&str; 2]) -> Result<(), CommandError> {
    match files.iter().find(|file| Path::new(file).exists()) {
        Some(file) => Err(CommandError::Refused(format!("{file} already exists."))),
        None => Ok(()),
    }
}

/// Writes a new file, and never replaces an existing one.
pub(super) fn create(path: &Path, mode: u32, text: &str) -> Result<(), CommandError> {
    let created = os::options_with_mode(mode).write(true).create_new(true).open(path);
    let written = created.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| CommandError::Refused(format!("cannot write {}: {}", path.display(), cause(&error))))
}

/// Writes a certificate and its key: both files, or none.
fn save(created: &PemPair, certificate: &str, key: &str) -> Result<Output, CommandError> {
    create(key.as_ref(), 0o600, &created.key)?;
    create(certificate.as_ref(), 0o644, &created.certificate).inspect_err(|_| {
        let _ = std::fs::remove_file(key);
    })?;
    Ok(Output::text(format!("==> Saved {certificate}\n==> Saved {key}\n")))
}
