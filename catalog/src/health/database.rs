//! Recognizes the checks of databases. The catalog has no definition of an agent's check, but its output names the URL.
//!
//! `Store::apply` must not depend on these functions, because earlier releases apply the same log entries without them.

use crate::model::{Check, Status};

/// The suffix of a check's output when the check has found the primary of an unsharded database.
pub const PRIMARY_SUFFIX: &str = ", as the primary";

/// Whether a URL has a scheme of MySQL, even if the rest is not valid.
pub fn is_mysql_url(url: &str) -> bool {
    url.split_once("://")
        .is_some_and(|(scheme, _)| ["mysql", "mariadb"].iter().any(|name| scheme.eq_ignore_ascii_case(name)))
}

impl Check {
    /// The output of a TCP check, from its address on.
    fn tcp_output(&self) -> Option<&str> {
        ["TCP connect ", "TCP check ", "dial tcp "].iter().find_map(|prefix| self.output.strip_prefix(prefix))
    }

    pub(crate) fn has_found_primary(&self) -> bool {
        self.status == Status::Passing && self.tcp_output().is_some_and(|output| output.ends_with(PRIMARY_SUFFIX))
    }

    pub(super) fn is_mysql(&self) -> bool {
        self.definition.as_ref().is_some_and(|definition| is_mysql_url(&definition.tcp))
            || self.tcp_output().is_some_and(is_mysql_url)
    }
}
