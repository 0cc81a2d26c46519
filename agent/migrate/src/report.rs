//! What an import skipped or changed.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum number of examples in a note.
const EXAMPLES_MAX: usize = 20;
/// Maximum length of an example in characters.
const EXAMPLE_LEN_MAX: usize = 200;

/// The differences between a snapshot of Consul and the store that was built from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Report {
    pub notes: Vec<Note>,
}

/// Rows that were skipped or changed for the same reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Note {
    /// Whether the rows are missing. Otherwise they were imported, and behave differently.
    pub skipped: bool,
    pub subject: String,
    pub reason: String,
    pub count: u64,
    /// Some of the rows, without secrets.
    pub examples: Vec<String>,
}

/// Why rows are skipped, or behave differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reason {
    skipped: bool,
    subject: &'static str,
    text: &'static str,
}

impl Reason {
    pub(crate) const fn skipped(subject: &'static str, text: &'static str) -> Self {
        Self { skipped: true, subject, text }
    }

    pub(crate) const fn changed(subject: &'static str, text: &'static str) -> Self {
        Self { skipped: false, subject, text }
    }
}

impl Report {
    /// Counts a row. `example` names it, and may be empty.
    pub(crate) fn add(&mut self, reason: Reason, example: impl fmt::Display) {
        let Reason { skipped, subject, text } = reason;
        let known = self.notes.iter().position(|note| note.subject == subject && note.reason == text);
        let at = known.unwrap_or_else(|| {
            let subject = subject.to_owned();
            let reason = text.to_owned();
            self.notes.push(Note { skipped, subject, reason, ..Note::default() });
            self.notes.len() - 1
        });
        let note = &mut self.notes[at];
        note.count += 1;
        if note.examples.len() < EXAMPLES_MAX {
            let example: String = example.to_string().chars().take(EXAMPLE_LEN_MAX).collect();
            if !example.is_empty() && !note.examples.contains(&example) {
                note.examples.push(example);
            }
        }
    }
}

/// One line for each note, and one for each of its examples.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (skipped, heading) in [(true, "Skipped:"), (false, "Changed:")] {
            let mut notes = self.notes.iter().filter(|note| note.skipped == skipped).peekable();
            if notes.peek().is_some() {
                writeln!(f, "{heading}")?;
            }
            for note in notes {
                writeln!(f, "  {note}")?;
                for example in &note.examples {
                    writeln!(f, "    {}", lictor_base::escape::line(example))?;
                }
            }
        }
        Ok(())
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.subject, self.count, self.reason)
    }
}
