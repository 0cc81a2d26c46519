//! Malformed objects of Kubernetes: see [`crate::malformed`].

use super::Settings;
use super::instances::{Nodes, convert};
use super::objects::{Node, Slice, decode};
use lictor_base::malformed::Verdict;
use std::collections::BTreeSet;

/// Fuzzes the conversion into instances, decoding the same bytes as a Service, its `EndpointSlice` and the Node `n`.
pub(crate) fn objects(bytes: &[u8]) -> Verdict {
    let json = str::from_utf8(bytes).map_err(|error| error.to_string())?;
    let key = (String::new(), "n".to_owned());
    let nodes = Nodes { objects: &[(key.clone(), Node::decode(json))].into(), error: None };
    let instances = convert(&Settings::default(), &key, &decode(json), &[&Slice::decode(json).content], nodes);
    let instances = instances.map_err(|skip| skip.error.to_string())?;
    let ids: BTreeSet<_> = instances.iter().map(|instance| &instance.registration.id).collect();
    assert_eq!(ids.len(), instances.len());
    Ok(())
}
