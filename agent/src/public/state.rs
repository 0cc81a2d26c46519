//! The public paths of the state machine and of the crates below it.

pub mod agent {
    pub use lictor_core::agent::{Agent, AgentComponents as Parts, LEAVE_TIMEOUT, own_tags};
}

pub mod archive {
    pub use lictor_core::archive::{
        ARCHIVE_MAX, ArchiveError as Unfit, Backup, Configuration, Meta, Server, pack, unpack,
    };
}

pub mod cause {
    pub use lictor_base::cause::cause;
}

pub mod checks {
    pub use lictor_local::checks::{
        CapturedOutput as Captured, CheckResult as Judged, CheckSpec, Checks, Flaps, HttpCheck, InvalidCheck, Kind,
        Outcome, Probe, Run, ScriptCheck, SpecError, Start, Tail, TcpCheck, Thresholds, TlsOptions, UdpCheck, Verdict,
        head,
    };
}

pub mod config {
    pub use lictor_config::{
        AclConfig, Addresses, AgentArgs, AgentToken, AgentTokens, AuditFile, Authorization, AutoConfig, AutoEncrypt,
        CheckConfig, ConfigError, DnsConfig, DownPolicy, Enforcement, Flag, Format, Host, HttpAddr, HttpConfig,
        Interface, Introduction, JoinConfig, LeaveConfig, Limits, ListenerTls as TlsFace, LogConfig, LogLevel, Ports,
        RaftConfig, Rate, RateLimits, Reread, Resolved, Rotation, Soa, Sources, Syslog, TlsConfig, UiConfig,
        UnixSockets, load, of,
    };
    pub mod file {
        pub use lictor_config::file::{Format, Named, parse, read};
    }
    pub mod flags {
        pub use lictor_config::flags::{AgentArgs, arguments, read};
    }
}

pub mod consensus {
    pub use lictor_consensus::{
        Algorithm, BadEnvelope, Batch, COMMAND_BYTES_MAX, Claim, Committed, Config, Engine, EngineId, Envelope, Index,
        LogEnd, Make, Member, Members, Mismatch, News, Peer, Ready, RecoverError, Refused, Snapshot, Status, Write,
    };
    pub mod bootstrap {
        pub use lictor_consensus::bootstrap::{
            Bootstrap, Candidate, Message, Output, PromiseDecodeError as BadPromise, Proposal,
        };
    }
    pub mod file {
        pub use lictor_consensus::file::{FileBackend, rename};
    }
    pub mod lease {
        pub use lictor_consensus::lease::Lease;
    }
    pub mod paxos {
        pub use lictor_consensus::paxos::Paxos;
    }
    pub mod raft {
        pub use lictor_consensus::raft::Raft;
        pub mod codec {
            pub use lictor_consensus::raft::codec::{
                Change, Conf, Entry, Malformed, Message, NodeIds as Names, SnapshotHandle as Handle,
            };
        }
    }
    pub mod store {
        pub use lictor_consensus::store::{
            CHUNK_BYTES_MAX, Chunks, DisplayPath as Shown, FailureRecorder as Witness, Identity, LogStore, OpenError,
            Pieces, Recovered, State, States, Storage, Volatile, WriteError, open_database,
        };
    }
}

pub mod effect {
    pub use lictor_core::effect::{
        Answer, Effect, ExitReason as Ending, Job, KeyringReport as Holder, PushResult as Pushed, ServerClaim, Ticket,
    };
}

pub mod event {
    pub use lictor_core::event::Event;
}

pub mod extension {
    pub use lictor_local::extension::InvalidPorts;
}

pub mod facts {
    pub use lictor_config::facts::Facts;
}

pub mod gossip {
    pub use lictor_gossip::{
        CodecError, DialError, EVENT_MAX, EVENT_VERSION, EventRequest as Announcement, FireError as NotFired, Gossip,
        GossipConfig, GossipCounts, Identity, JoinError, JoinRefused, Key, KeyLengthError as BadKey,
        KeyResponse as KeysTold, KeyResponseError as NoKeys, KeyringError as KeyRefused, KeyringOperation as KeyOrder,
        Member, MemberEvent, MemberStatus, Output, UnknownMember, UserEvent,
    };
}

pub mod json {
    pub use lictor_base::json::{BadField, Object};
}

pub mod local {
    pub use lictor_local::{
        Acceptance, AntiEntropy as Sync, Change, ChecksById, Credential, Effect, FetchResult as Fetched, Local,
        LocalOptions, ReceivedEvents as Heard, RecordDecodeError as BadRecord, RecordKey, RecordKind, Refused,
        ServiceSpec, Services, SyncEffect, SyncError, SyncOptions, SyncTicket, Ticket, Write,
    };
}

pub mod meta {
    pub use lictor_local::meta::{InvalidMeta, InvalidService, InvalidWeights, PairFault};
}

pub mod metrics {
    pub use lictor_base::metrics::{BOUNDS, Counts, Histogram, INTERVAL, Report, Row, Sample, Telemetry};
}

pub mod nearest {
    pub use lictor_base::nearest::nearest;
}

pub mod order {
    pub use lictor_core::order::{
        ClusterRecoveryError as CannotRecover, OperationError as CannotOperate, RecoveryPlan as Prospect, Reloaded,
    };
}

pub mod origin {
    pub use lictor_base::origin::Origins;
}

pub mod owned {
    pub use lictor_core::owned::{LocalRegistry as Owned, Settings};
}

pub mod rng {
    pub use lictor_base::rng::Rng;
}

pub mod server {
    pub use lictor_core::server::{offered_level, rpc_addresses};
    pub mod health {
        pub use lictor_core::server::health::ServerHealthTracker as Pulse;
    }
    pub mod lineage {
        pub use lictor_core::server::lineage::{next, supersedes};
    }
    pub mod reconcile {
        pub use lictor_core::server::reconcile::Reconciler;
    }
    pub mod replica {
        pub use lictor_core::server::replica::{DivergenceError as Diverging, Peer, Replica, TICK};
    }
    pub mod reports {
        pub use lictor_core::server::reports::Reports;
    }
    pub mod role {
        pub use lictor_core::server::role::{Role, RoleConfig, RoleStartError as CannotStart};
        pub mod operate {}
        pub mod recovery {}
    }
    pub mod tags {
        pub use lictor_core::server::tags::{Own, OwnServer, ServerTags, version};
    }
    pub mod voters {
        pub use lictor_core::server::voters::{Progress, VoterPlanner as Electorate, keeps_quorum};
    }
}

pub mod time {
    pub use lictor_base::time::{Instant, ParseDurationError as BadDuration, format_duration, parse_duration};
}

pub mod unserved {
    pub use lictor_core::unserved::Unserved;
}

pub mod view {
    pub use lictor_core::view::{CONSUL_LEVEL, Health, Leader, LocalView, Server, VERSION, View};
}
