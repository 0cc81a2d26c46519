//! Messages for operating system errors.

use crate::os;
use std::io;

/// A boxed error, for interfaces that cannot name another crate's error type.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The reason without the error's number: `no such file or directory`, `connection refused`. Spelled as Consul prints
/// it, since scripts look for it.
pub fn cause(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(number) => os::error_text(number).to_lowercase(),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::cause;
    use std::io;

    #[test]
    fn a_cause_is_told_in_words_alone() {
        let missing = std::fs::read("/nowhere/at/all").expect_err("there is no such file");
        assert_eq!(cause(&missing), "no such file or directory");
        assert_eq!(cause(&io::Error::other("it is a pipe")), "it is a pipe");
    }
}
