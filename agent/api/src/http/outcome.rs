//! The response to a write that may or may not have happened.

use crate::call::Reply;
use lictor_base::outcome::{HEADER, TEXT, UNKNOWN};
use std::fmt::Display;

/// The 500 response to a write whose outcome is unknown. `cause` says why the result was lost.
pub fn unknown(cause: impl Display) -> Reply {
    let text = format!("{TEXT}: {cause}; the write may or may not have happened, read it back before trying again");
    Reply::text(500, text).with(HEADER, UNKNOWN)
}

pub fn is_unknown(reply: &Reply) -> bool {
    reply.header(HEADER) == Some(UNKNOWN)
}

/// Adds the "outcome unknown" header to another agent's response that has only the text, as those of 0.4.0 do.
pub fn with_header(reply: Reply) -> Reply {
    let has_text = lictor_base::outcome::is_unknown(reply.status, None, &reply.body);
    if has_text && reply.header(HEADER).is_none() { reply.with(HEADER, UNKNOWN) } else { reply }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lost_result_has_the_header_and_has_it_once() {
        let lost = unknown("the leader was lost");
        let of_previous_release = Reply::text(500, String::from_utf8_lossy(&lost.body));
        for reply in [lost, of_previous_release].map(with_header) {
            assert_eq!(reply.headers.iter().filter(|(name, value)| name == HEADER && value == UNKNOWN).count(), 1);
        }

        for reply in [Reply::text(200, "outcome unknown"), Reply::text(500, r#"invalid key "outcome unknown""#)] {
            assert!(!is_unknown(&with_header(reply)));
        }
    }
}
