//! Logins whose proofs are checked with other servers.
