//! Certificates and keys as other tools write them.
