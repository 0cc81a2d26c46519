//! `catalog`: lists the datacenters, nodes and services in the catalog.

pub(crate) mod datacenters;
pub(crate) mod nodes;
pub(crate) mod services;

/// `-node-meta k=v`, repeated, in the form that the API expects.
fn node_meta(matches: &clap::ArgMatches) -> Result<Vec<(&'static str, String)>, crate::cli::verb::CommandError> {
    let parse = |text: &String| match text.split_once('=') {
        Some((key, value)) => Ok(("node-meta", format!("{key}:{value}"))),
        None => Err(crate::cli::verb::CommandError::Usage(format!("-node-meta={text}: write key=value"))),
    };
    matches.get_many::<String>("node-meta").into_iter().flatten().map(parse).collect()
}

fn node_meta_flag() -> clap::Arg {
    super::args::texts("node-meta", "KEY=VALUE", "Only nodes with this metadata (repeatable)")
}
