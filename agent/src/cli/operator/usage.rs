//! `operator usage`: the size of the catalog.

use crate::cli::client;
use crate::cli::format::{self, Format};
use crate::cli::keyring::get_from_all;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_config::flags::switch;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Spaces between columns in these tables, as in Consul.
const GAP: usize = 6;

pub(crate) fn instances_arguments(command: Command) -> Command {
    client::server_options(
        command
            .after_help("Billable instances, as Consul calls them, are all but those of the mesh and of the servers themselves.")
            .args([
                switch("billable", "Only billable instances"),
                switch("connect", "Only instances of the mesh"),
                switch("all-datacenters", "Include all datacenters"),
            ])
            .arg(format::flag()),
    )
}

#[derive(Deserialize)]
struct Report {
    #[serde(rename = "Usage")]
    usage: BTreeMap<String, Usage>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Usage {
    nodes: u64,
    services: u64,
    connect_service_instances: BTreeMap<String, u64>,
    billable_service_instances: u64,
}

/// The sections of the usage report that are printed.
#[derive(Clone, Copy)]
struct Sections {
    billable: bool,
    connect: bool,
    datacenters: bool,
}

pub(crate) fn instances(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let on = |name: &str| matches.get_one::<bool>(name) == Some(&true);
    if on("billable") && on("connect") {
        return Err(CommandError::usage("Cannot specify both -billable and -connect flags"));
    }
    let sections = Sections { billable: !on("connect"), connect: !on("billable"), datacenters: on("all-datacenters") };
    let format = Format::read(matches)?;
    let query: &[_] = if sections.datacenters { &[("global", String::new())] } else { &[] };
    let context = "Error fetching usage information";
    let client = environment.client(matches)?;
    let (response, stderr) =
        get_from_all::<Value>(&client, "/v1/operator/usage", query).map_err(CommandError::context(context))?;
    let output = match format {
        Format::Json => format::json(&response),
        Format::Pretty => Report::deserialize(&response)
            .map(|report| Output::text(show(&report.usage, sections)))
            .map_err(|error| CommandError::context(context)(client.decode_error(&error)))?,
    };
    Ok(Output { stderr, ..output })
}

fn show(usage: &BTreeMap<String, Usage>, sections: Sections) -> String {
    let mut text = String::new();
    if sections.billable {
        let total: u64 = usage.values().map(|usage| usage.billable_service_instances).sum();
        text += &format!("Billable Service Instances Total: {total}\n");
        for (datacenter, usage) in usage {
            text += &format!("{datacenter} Billable Service Instances: {}\n", usage.billable_service_instances);
        }

        let services = usage.values().map(|usage| usage.services).sum::<u64>().to_string();
        let rows = usage.iter().map(|(datacenter, usage)| {
            [datacenter.clone(), usage.services.to_string(), usage.billable_service_instances.to_string()]
        });
        text += "\nBillable Services\n";
        let heads = ["Datacenter", "Services", "Service instances"];
        text += &table(heads, rows, ["Total".to_owned(), services, total.to_string()], sections.datacenters);

        let nodes = usage.values().map(|usage| usage.nodes).sum::<u64>().to_string();
        let rows = usage.iter().map(|(datacenter, usage)| [datacenter.clone(), usage.nodes.to_string(), String::new()]);
        text += "\n\nNodes\n";
        text += &table(["Datacenter", "Count", ""], rows, ["Total".to_owned(), nodes, String::new()], true);
        text += "\n\n";
    }

    if sections.connect {
        let counts = usage.iter().flat_map(|(datacenter, usage)| {
            usage.connect_service_instances.iter().map(move |(kind, count)| (datacenter, kind, *count))
        });
        let total: u64 = counts.clone().map(|(_, _, count)| count).sum();
        let rows = counts.map(|(datacenter, kind, count)| [datacenter.clone(), kind.clone(), count.to_string()]);
        text += "Connect Services\n";
        let heads = ["Datacenter", "Type", "Service instances"];
        text += &table(heads, rows, ["Total".to_owned(), String::new(), total.to_string()], sections.datacenters);
    }
    text
}

/// Formats rows and their total. With `by_datacenter`, each row also shows its datacenter.
fn table(heads: [&str; 3], rows: impl Iterator<Item = [String; 3]>, total: [String; 3], by_datacenter: bool) -> String {
    let mut lines = vec![heads.map(str::to_owned)];
    lines.extend(rows);
    if by_datacenter {
        lines.extend([Default::default(), total]);
    }
    let first = usize::from(!by_datacenter);
    let widest = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or_default() + GAP;
    let widths = [widest(0), widest(1), 0];
    let line = |cells: &[String; 3]| {
        let cells = cells.iter().zip(widths).skip(first);
        let line: String = cells.map(|(cell, width)| format!("{cell:width$}")).collect();
        line.trim_end().to_owned() + "\n"
    };
    lines.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(services: u64, billable: u64, proxies: u64) -> Usage {
        let kinds = [("connect-native", 1), ("connect-proxy", proxies), ("terminating-gateway", 0)];
        Usage {
            nodes: 2,
            services,
            connect_service_instances: kinds.map(|(kind, count)| (kind.to_owned(), count)).into(),
            billable_service_instances: billable,
        }
    }

    #[test]
    fn one_datacenter() {
        let usage = BTreeMap::from([("dc1".to_owned(), usage(10, 20, 3))]);
        let expected = "\
Billable Service Instances Total: 20
dc1 Billable Service Instances: 20

Billable Services
Services      Service instances
10            20


Nodes
Datacenter      Count
dc1             2

Total           2


Connect Services
Type                     Service instances
connect-native           1
connect-proxy            3
terminating-gateway      0
";
        assert_eq!(show(&usage, Sections { billable: true, connect: true, datacenters: false }), expected);
    }

    #[test]
    fn all_datacenters() {
        let usage = BTreeMap::from([("dc1".to_owned(), usage(10, 20, 3)), ("dc2".to_owned(), usage(23, 33, 8))]);
        let sections = Sections { billable: true, connect: false, datacenters: true };
        let billable = "\
Billable Service Instances Total: 53
dc1 Billable Service Instances: 20
dc2 Billable Service Instances: 33

Billable Services
Datacenter      Services      Service instances
dc1             10            20
dc2             23            33

Total           33            53


Nodes
Datacenter      Count
dc1             2
dc2             2

Total           4


";
        assert_eq!(show(&usage, sections), billable);
        let connect = show(&usage, Sections { billable: false, connect: true, ..sections });
        assert!(connect.starts_with("Connect Services\nDatacenter      Type                     Service"), "{connect}");
        assert!(connect.ends_with("\n\nTotal                                    13\n"), "{connect}");
    }
}
