//! The files in `operator` that list the servers: the variables of a shell, and a configuration of Prometheus.

use super::files::{self, PRIVATE};
use super::folder::{CLUSTER, Folder, MANAGEMENT_TOKEN};
use super::{HTTPS_PORT, quoted, random_uuid};
use crate::cli::args::shell_word;
use crate::cli::tls::authority_files;
use crate::cli::verb::CommandError;
use serde_json::json;

pub(super) const VARIABLES: &str = "env";
pub(super) const PROMETHEUS: &str = "prometheus.yml";
const ADDRESS: &str = "export CONSUL_HTTP_ADDR=";
const SERVERS: &str = "export LICTOR_SERVERS=";
const CA: &str = "export CONSUL_CACERT=";
const TOKEN: &str = "export CONSUL_HTTP_TOKEN=\"$(cat ";
const TARGETS: &str = "      - targets: ";

/// Writes the shell and Prometheus files that the folder lacks, as a folder from an earlier release does.
pub(super) fn create(folder: &Folder) -> Result<(), CommandError> {
    let [ca, _] = folder.ca_files();
    let [addresses, targets] = server_lines(folder);
    let variables = format!("{addresses}\n{}\n", path_lines(folder)?);

    let ca = json!(ca.file_name().unwrap_or_default().to_string_lossy());
    let cluster = json!(folder.cluster.datacenter);
    let prometheus = format!(
        "\
rule_files: [alerts.yml]
scrape_configs:
  - job_name: lictor
    scheme: https
    metrics_path: /v1/agent/metrics
    params: {{format: [prometheus]}}
    authorization: {{credentials_file: lictor-token}}
    tls_config: {{ca_file: {ca}}}
    static_configs:
{targets}
        labels: {{cluster: {cluster}}}
"
    );

    for (name, mode, text) in [(VARIABLES, PRIVATE, variables), (PROMETHEUS, files::PUBLIC, prometheus)] {
        if !folder.operator().join(name).exists() {
            files::write(&folder.operator(), name, mode, &text)?;
        }
    }
    Ok(())
}

/// The lines that name the servers, for a shell and for Prometheus.
fn server_lines(folder: &Folder) -> [String; 2] {
    let targets: Vec<_> = folder.servers().values().map(|server| server.with_port(HTTPS_PORT)).collect();
    let urls: Vec<_> = targets.iter().map(|target| format!("https://{target}")).collect();
    let first = urls.first().map_or("", String::as_str);
    [format!("{ADDRESS}'{first}'\n{SERVERS}'{}'", urls.join(",")), format!("{TARGETS}{}", json!(targets))]
}

/// The shell lines that set the CA and token paths. They find a moved directory by a random ID in its variables file.
fn path_lines(folder: &Folder) -> Result<String, CommandError> {
    let [ca, _] = authority_files(&folder.cluster.domain).map(|name| shell_word(&name));
    let original = quoted(&folder.operator());
    let id = random_uuid()?;
    Ok(format!(
        r#"# Only bash and zsh know where this file is.
lictor_operator=
for lictor_candidate in "$(dirname -- "${{BASH_SOURCE:-$0}}")" {original} secure/operator; do
  if [ -f "$lictor_candidate/{CLUSTER}" ] && grep -qs {id} "$lictor_candidate/{VARIABLES}"; then
    lictor_operator=$(CDPATH='' cd -- "$lictor_candidate" > /dev/null && pwd)
    break
  fi
done
{CA}"${{lictor_operator:?the directory has moved, so read this file with bash}}"/{ca}
{TOKEN}"$lictor_operator/{MANAGEMENT_TOKEN}")"
# The file of a login would take precedence.
unset CONSUL_HTTP_TOKEN_FILE"#
    ))
}

/// Replaces the absolute paths that earlier releases have written, unless the operator has changed them.
fn update_paths(folder: &Folder) -> Result<(), CommandError> {
    let Ok(old) = files::read(&folder.operator().join(VARIABLES)) else { return Ok(()) };
    let [ca, _] = authority_files(&folder.cluster.domain);
    let names =
        |line: &str, start: &str, file: &str| line.starts_with(start) && line.contains(&format!("/operator/{file}"));
    let mut lines = Vec::from_iter(old.lines().map(str::to_owned));
    let is_generated = |pair: &[String]| names(&pair[0], CA, &ca) && names(&pair[1], TOKEN, MANAGEMENT_TOKEN);
    let Some(at) = lines.windows(2).position(is_generated) else { return Ok(()) };
    lines.splice(at..at + 2, [path_lines(folder)?]);
    files::write(&folder.operator(), VARIABLES, PRIVATE, &(lines.join("\n") + "\n"))
}

/// Updates the files for the first datacenter's servers. Returns a report.
pub(super) fn update(folder: &Folder) -> Result<String, CommandError> {
    if !folder.is_first() || folder.servers().is_empty() {
        return Ok(String::new());
    }
    update_paths(folder)?;
    let [addresses, targets] = server_lines(folder);
    let variables = replace_lines(folder, VARIABLES, &[ADDRESS, SERVERS], &addresses)?;
    Ok(variables + &replace_lines(folder, PROMETHEUS, &[TARGETS], &targets)?)
}

/// Replaces the lines of `file` that begin with `starts` with `text`, unless the operator has customized the first.
fn replace_lines(folder: &Folder, file: &str, starts: &[&str], text: &str) -> Result<String, CommandError> {
    let path = folder.operator().join(file);
    if !path.exists() {
        return Ok(String::new());
    }
    let servers = folder.all_servers().into_values().chain(folder.cluster.servers.clone());
    let targets: Vec<_> = servers.map(|server| server.with_port(HTTPS_PORT)).collect();
    let is_generated = |value: &str| targets.iter().any(|target| value.contains(target));
    let old = files::read(&path)?;
    let mut lines: Vec<_> =
        old.lines().filter(|line| !starts[1..].iter().any(|start| line.starts_with(start))).collect();
    let Some(line) = lines.iter_mut().find(|line| line.strip_prefix(starts[0]).is_some_and(is_generated)) else {
        return Ok(String::new());
    };
    *line = text;
    let new = lines.join("\n") + "\n";
    files::write(&folder.operator(), file, PRIVATE, &new)?;
    Ok(if new == old { String::new() } else { format!("==> Updated the servers in {}\n", path.display()) })
}
