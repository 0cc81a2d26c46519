//! Records what a failing check found at its target's address.
//!
//! The stored format of [`Check`] is released and has no field for this. So the value is stored as the second value of
//! [`EXTRA_HEADER`], which no release that supports service minimums shows.

use super::{EXTRA_HEADER, is_refusal};
use crate::model::{Check, CheckDefinition};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The first value of `EXTRA_HEADER` for a check without a definition (`NO_DEFINITION`) or extra fields (`NO_EXTRA`).
const NO_DEFINITION: &str = "null";
const NO_EXTRA: &str = "{}";

/// The state of an instance's port, as a check found it. Later variants are more likely to serve requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Contact {
    /// The connection is refused, or a database has another role than its callers need.
    Closed,
    /// No response arrives.
    Silent,
    /// No check has tried to connect to the port.
    #[default]
    Unknown,
    /// The instance responds, if only with an error.
    Responds,
}

impl Contact {
    const ALL: [Self; 4] = [Self::Closed, Self::Silent, Self::Unknown, Self::Responds];

    const fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Silent => "silent",
            Self::Unknown => "unknown",
            Self::Responds => "responds",
        }
    }

    /// Infers the port state from a check's output. Results of earlier releases and of consul-esm have only that text.
    pub fn from_output(kind: &str, output: &str) -> Self {
        if is_refusal(kind, output) { Self::Closed } else { Self::Unknown }
    }
}

impl Check {
    pub(crate) fn contact(&self) -> Contact {
        self.typed_contact().unwrap_or_else(|| Contact::from_output(&self.kind, &self.output))
    }

    pub fn typed_contact(&self) -> Option<Contact> {
        let word = self.definition.as_ref()?.header.get(EXTRA_HEADER)?.get(1)?;
        Contact::ALL.into_iter().find(|contact| contact.as_str() == word)
    }

    /// The check's definition as it was registered, without the port state that `with_contact` stores in it.
    pub fn plain_definition(&self) -> Option<Cow<'_, CheckDefinition>> {
        let definition = self.definition.as_deref()?;
        let Some([extra, _]) = definition.header.get(EXTRA_HEADER).map(Vec::as_slice) else {
            return Some(Cow::Borrowed(definition));
        };
        if extra == NO_DEFINITION {
            return None;
        }
        let mut plain = definition.clone();
        plain.set_extra(definition.extra());
        Some(Cow::Owned(plain))
    }

    #[must_use]
    pub fn with_contact(self, contact: Option<Contact>) -> Self {
        let mut definition = self.plain_definition().map(Cow::into_owned);
        if let Some(contact) = contact {
            let extra = if definition.is_some() { NO_EXTRA } else { NO_DEFINITION };
            let values = definition.get_or_insert_default().header.entry(EXTRA_HEADER.to_owned());
            values.or_insert_with(|| vec![extra.to_owned()]).push(contact.as_str().to_owned());
        }
        Self { definition: definition.map(Box::new), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_contact_leaves_the_definition_as_it_was() {
        let mut extended = CheckDefinition { tcp: "db:1".into(), ..CheckDefinition::default() };
        extended.set_extra([("Expect".to_owned(), "^ok".into())].into_iter().collect());
        for definition in [None, Some(CheckDefinition::default()), Some(extended)] {
            let plain = Check { definition: definition.clone().map(Box::new), ..Check::default() };
            let mut check = plain.clone();
            for contact in Contact::ALL {
                check = check.with_contact(Some(contact));
                assert_eq!(check.typed_contact(), Some(contact));
                assert_eq!(check.definition.as_ref().unwrap().extra(), definition.clone().unwrap_or_default().extra());
            }
            assert_eq!(check.with_contact(None), plain);
        }
    }
}
