//! Private keys, signature algorithms and certificate checks for lictor, without I/O.
