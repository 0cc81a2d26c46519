//! What never changes while an agent runs.

use crate::Resolved;
use lictor_catalog::model::NodeName;
use uuid::Uuid;

/// The agent's identity, and its configuration as it was at the start. Reloaded settings are passed separately.
#[derive(Clone, Debug)]
pub struct Facts {
    pub node_id: Uuid,
    pub node_name: NodeName,
    pub config: Resolved,
}

impl Facts {
    pub fn new(node_id: Uuid, config: Resolved) -> Self {
        Self { node_id, node_name: NodeName::from(config.node_name.as_str()), config }
    }
}
