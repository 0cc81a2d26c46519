//! Alias checks: each has the worst status of the checks that it follows.

use lictor_catalog::{Check, Status};

/// The status of an alias of these checks, and why, in Consul's words.
pub fn follow<'a>(checks: impl Iterator<Item = &'a Check>) -> (Status, String) {
    let mut status = Status::Passing;
    let mut found = None;
    for check in checks {
        if check.status > status || found.is_none() {
            // The reason of another alias is left out: two that follow each other would repeat it for ever.
            let why = if check.kind == KIND { "" } else { check.output.as_str() };
            found = Some(format!("Aliased check {:?} failing: {why}", check.name));
            status = check.status;
        }
    }
    let text = match (found, status) {
        (None, _) => "No checks found.".to_owned(),
        (Some(_), Status::Passing) => "All checks passing.".to_owned(),
        (Some(failing), _) => failing,
    };
    (status, text)
}

/// The word in `Type`.
pub const KIND: &str = "alias";
