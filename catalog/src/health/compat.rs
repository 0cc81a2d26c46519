//! How feature level 13 recognizes a closed port. Later levels use it only for results without a [`Contact`](super::Contact).

/// The suffixes of check outputs that mean that the connection was refused.
pub const REFUSALS: [&str; 4] = [
    "connect: connection refused",
    "read: connection refused",
    "connect: no route to host",
    "connect: no such file or directory",
];

/// Whether an output says that the connection of a check of this kind was refused. A response may quote the refusal of a
/// dependency, which does not count.
pub fn is_refusal(kind: &str, output: &str) -> bool {
    matches!(kind, "http" | "tcp" | "udp" | "grpc" | "h2ping")
        && REFUSALS.iter().any(|refusal| output.ends_with(refusal))
        && !["HTTP ", "rpc error"].iter().any(|response| output.starts_with(response))
}
