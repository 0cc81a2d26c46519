//! Cloud auto-join.
