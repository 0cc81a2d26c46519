//! Opens sockets, and receives and sends datagrams.

mod unix;

pub(crate) use unix::*;
