//! How long an idle HTTP/1 connection may be used. A request fails if the peer closes the connection at the same moment.

use std::time::Duration;

/// What is known about the peer that closes idle connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum KeepAlive {
    /// A server, also behind proxies that relay TCP. Many close after 5 s, and gunicorn after 2 s, or 1 s if configured so.
    #[default]
    Server,
    /// A proxy of the mesh that speaks HTTP. It keeps connections much longer, and a new one costs a handshake.
    MeshProxy,
    /// An HTTP proxy from the environment. Some, such as tinyproxy, close after each response without notice.
    InheritedProxy,
}

impl KeepAlive {
    /// How long a connection may stay idle in a pool before it is closed.
    pub(super) const fn idle_timeout(self) -> Duration {
        match self {
            Self::Server | Self::InheritedProxy => Duration::from_secs(3),
            Self::MeshProxy => Duration::from_secs(60),
        }
    }

    /// Whether a connection that has been idle for this long can take a request that cannot be repeated.
    pub(super) fn is_safe_after(self, idle: Duration) -> bool {
        match self {
            Self::Server => idle < Duration::from_millis(500),
            Self::MeshProxy => true,
            Self::InheritedProxy => false,
        }
    }
}
