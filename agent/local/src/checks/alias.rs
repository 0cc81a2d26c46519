//! Alias checks: each has the worst status of the checks that it follows.

use lictor_catalog::{Check, Status};

/// The status of an alias of these checks, and why, in Consul's words.
pub fn follow<'a>(checks: impl Iterator<Item = &'a Check>) -> (Status, String) {
    let mut status = Status::Passing;
    let mut found = None;
    for check in checks {
        if check.status > status || found.is_none() {
            // Omit another alias's output: two aliases of each other would nest their outputs without end.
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

/// Whether a check is an alias that fails because its target is in maintenance, as a proxy's does during a drain.
pub fn follows_maintenance(check: &Check) -> bool {
    check.kind == KIND && check.output.starts_with(r#"Aliased check "Service Maintenance Mode""#)
}

/// The `Type` of an alias check.
pub const KIND: &str = "alias";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_shows_the_maintenance_of_its_service() {
        let maintenance = Check::maintenance(&"db".into(), "drain");
        for (followed, expected) in
            [(Check { name: "full".to_owned(), ..maintenance.clone() }, false), (maintenance, true)]
        {
            let (status, output) = follow([&followed].into_iter());
            assert_eq!(
                follows_maintenance(&Check { kind: KIND.to_owned(), status, output, ..Check::default() }),
                expected
            );
        }
    }
}
