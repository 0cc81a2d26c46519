//! The public paths of the runtime.

pub use lictor_runtime::run;
pub mod acl {
    pub use lictor_runtime::background::acl::keep;
}
pub mod assemble {
    pub use lictor_runtime::assemble::RunningAgent as Running;
    pub use lictor_runtime::compat::start;
}
pub mod audit {
    pub use lictor_runtime::telemetry::audit::{Audit, Line};
}
pub mod banner {
    pub use lictor_runtime::banner::{banner, own_address};
}
pub mod clients {
    pub use lictor_runtime::telemetry::clients::Clients;
}
pub mod clock {
    pub use lictor_runtime::os::clock::{now, unix_ms, unix_ms_at_zero};
}
pub mod connect {
    pub use lictor_runtime::background::ca::{RootParameters as Founding, keep};
    pub mod leaves {
        pub use lictor_runtime::driver::dispatch::Leaves;
    }
}
pub mod core {
    pub use lictor_runtime::driver::core::run;
}
pub mod datadir {
    pub use lictor_runtime::storage::datadir::{DataDir, DataDirError, random, random_uuid, replace};
}
pub mod dependencies {
    pub use lictor_runtime::background::dependencies::{Dependencies, run};
}
pub mod disk {
    pub use lictor_runtime::storage::disk::{Reopen, start};
}
pub mod dispatch {
    pub use lictor_runtime::driver::dispatch::Dispatcher;
}
pub mod dns {
    pub use lictor_dispatch::cache::dns::DnsRows as Held;
    pub use lictor_runtime::compat::dns_settings as settings;
    pub use lictor_runtime::serve::dns::{DnsSource as Rows, Staleness};
}
pub mod enrol {
    pub use lictor_runtime::background::enrol::{certificate, hello, renew, trust};
    pub use lictor_runtime::compat::enrolment_settings as settings;
}
pub mod figures {
    pub use lictor_runtime::serve::http::metrics::{MetricsStream as Figures, dump};
}
pub mod files {
    pub use lictor_runtime::storage::writer::{LocalStore as Kept, LocalWriter as Files};
}
pub mod follow {
    pub use lictor_runtime::background::cache::{ClientCache as Followed, restore, run, save};
}
pub mod gossip {
    pub use lictor_runtime::driver::gossip::{PendingResponses as Answers, dial};
    pub use lictor_runtime::serve::gossip::{receive, serve};
}
pub mod guarded {
    pub use lictor_runtime::serve::http::authorized::AuthorizedBody as Guarded;
}
pub mod handle {
    pub use lictor_runtime::handle::Handle;
    pub use lictor_runtime::os::clock::time_until;
}
pub mod http {
    pub use lictor_runtime::limits::connections::ConnectionLimiter as Connections;
    pub use lictor_runtime::serve::http::server::{serve_tcp, serve_unix};
}
pub mod hub {
    pub use lictor_runtime::driver::hub::Hub;
}
pub mod join {
    pub use lictor_runtime::compat::{resolve, resolve_configured};
}
pub mod keyring {
    pub use lictor_runtime::compat::read_keyring as read;
    pub use lictor_runtime::storage::keyring::write;
}
pub mod lack {
    pub use lictor_runtime::os::exhaustion::{OncePerMinute as Seldom, of};
}
pub mod limits {
    pub use lictor_runtime::os::exec::{ExecErrorPipe as Refusal, run_helper as become_another};
    pub use lictor_runtime::os::open_files::{OpenFiles, is_reserved};
}
pub mod linger {
    pub use lictor_runtime::net::linger::{DISCARD_MAX, DISCARD_TIME, close};
}
pub mod log {
    pub use lictor_runtime::compat::start_log as start;
    pub use lictor_runtime::telemetry::log::SetLevel;
}
pub mod log_file {
    pub use lictor_runtime::telemetry::log_file::LogFile;
}
pub mod machine {
    pub use lictor_runtime::os::machine::{OwnMemory, host, own_memory};
}
pub mod mailbox {
    pub use lictor_runtime::handle::mailbox::{Full, LANES, Lane, Mailbox};
}
pub mod manager {
    pub use lictor_runtime::background::liveness::notify_watchdog as show_life;
    pub use lictor_runtime::os::service_manager::{ready, reloaded, reloading, stopping};
}
pub mod mdns {
    pub use lictor_runtime::net::mdns::MdnsDiscovery as Neighbours;
}
pub mod meter {
    pub use lictor_runtime::background::metrics::run;
    pub use lictor_runtime::telemetry::meter::{BlockingGuard as Blocked, Meter, Metric as Event};
}
pub mod monitor {
    pub use lictor_runtime::telemetry::monitor::{
        LevelCallback as Tune, LogStream as Lines, Monitor, TooManyListeners as Crowded,
    };
}
pub mod page {
    pub use lictor_runtime::serve::http::page::{about, answer};
}
pub mod pieces {
    pub use lictor_runtime::body::channel::{ChannelBody as Pieces, Chunk as Piece, Reader, Writer, read};
}
pub mod probe {
    pub use lictor_runtime::probe::Prober;
}
pub mod rates {
    pub use lictor_runtime::limits::rates::{RateExceeded as Over, RateLimiter as Rates};
}
pub mod records {
    pub use lictor_runtime::storage::records::{Records, RecordsError as Unreadable};
}
pub mod reload {
    pub use lictor_runtime::reload::{
        ConfigSource as Configured, POLL_INTERVAL as LOOK, Reloadable as Live, fingerprint,
    };
}
pub mod rpc {
    pub use lictor_runtime::body::{BodyError as BadBody, FrameReader as Frames, frame, whole};
    pub mod client {
        pub use lictor_runtime::rpc::client::Client;
    }
    pub mod follow {
        pub use lictor_runtime::rpc::follow::Feed;
    }
    pub mod server {
        pub use lictor_runtime::serve::rpc::serve;
    }
}
pub mod silence {
    pub use lictor_runtime::net::idle::unless_silent;
}
pub mod sockets {
    pub use lictor_runtime::net::sockets::{BindError, Sockets};
}
pub mod statsd {
    pub use lictor_runtime::background::statsd::run;
}
pub mod syslog {
    pub use lictor_runtime::telemetry::syslog::{SOCKET, Sender};
}
pub mod tls {
    pub use lictor_runtime::tls::{PeerTrust as Trusted, Stream, Tls, TlsError, begins_tls, remind};
}
pub mod tokens {
    pub use lictor_runtime::storage::tokens::TokenFile as Kept;
}
pub mod typed {
    pub use lictor_runtime::serve::http::lenient::LenientUrls as AsTyped;
}
pub mod watch {
    pub use lictor_runtime::driver::streams::{TooManyStreams as Crowded, WatchStreams as Streams};
    pub use lictor_runtime::serve::http::watch::{EventStream as Events, open};
}
pub mod world {
    pub use lictor_runtime::driver::effects::EffectRunner as World;
}
