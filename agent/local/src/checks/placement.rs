//! Whether a check was defined inside its service or on its own. Consul shows an unset interval or timeout as `""` for
//! the first and as `"0s"` for the second.
//!
//! The catalog's row is a released format without a field for this. A standalone check of a service is marked by an
//! empty definition, which no other row has and which every release shows like an absent one.

use lictor_catalog::model::{Check, CheckDefinition};
use serde::{Deserialize, Serialize};

/// Whether a check was defined inside its service or on its own, which decides how unset durations are shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placement {
    /// Defined inside its service. Checks that no agent runs, such as maintenance, count as embedded too.
    #[default]
    Embedded,
    Standalone,
}

impl Placement {
    pub fn of(check: &Check) -> Self {
        let of_node = check.service_id.is_empty() && !check.kind.is_empty() && !check.id.is_maintenance();
        let marked = check.plain_definition().is_some_and(|definition| *definition == CheckDefinition::default());
        if of_node || marked { Self::Standalone } else { Self::Embedded }
    }

    pub(crate) fn is_embedded(&self) -> bool {
        *self == Self::Embedded
    }

    /// The [`Check::definition`] that records this placement: an empty one for a standalone check of a service.
    pub(crate) fn marker(self, service_id: &str) -> Option<Box<CheckDefinition>> {
        (self == Self::Standalone && !service_id.is_empty()).then(Box::default)
    }
}
