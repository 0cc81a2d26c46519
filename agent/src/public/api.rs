//! The public paths of the request path.

pub mod acl {
    pub use lictor_api::acl::{
        ANYONE, Caller as Speaker, Permissions as May, Principal as Who, ResolvedToken as Identified,
        TokenError as Stranger, TokenResolver as Speakers, denied_outcome as refusal, digest, generate_ids as draw,
        permit_change, permit_run, token_error_outcome as unknown,
    };
    pub mod jwt {
        pub use lictor_api::acl::jwt::{
            Claims, JwtConfigError as BadTrust, JwtError as BadJwt, JwtValidator as Trust, Signer,
        };
    }
    pub mod rules {
        pub use lictor_api::acl::rules::{RulesError as BadRules, parse};
    }
}

pub mod ca {
    pub mod agents {
        pub use lictor_api::ca::agents::{
            CaOptions as NewAuthority, CertificateOptions as NewCertificate, PemPair as Pair,
            SigningError as NotSigned, certify, generate_ca as found, validity,
        };
    }
    pub mod authority {
        pub use lictor_api::ca::authority::{
            Certificate, Holder, Key, certify, generate, generate_root as found, holder, trust_domain,
        };
        pub use lictor_dispatch::compat::certify_agent;
    }
    pub mod pem {
        pub use lictor_api::ca::pem::{certificate, key};
    }
    pub mod settings {
        pub use lictor_config::signing::{CaConfigError as BadSigning, provided_by, read};
    }
}

pub mod call {
    pub use lictor_api::call::{
        AgentAction as Act, Blocking, Call, Certify, Consistency, Encoding, Form, LeafRead, Method, Params, Plan, Read,
        Reply, Report, Shown, Source, Subject, Survey, WriteAnswer,
    };
    pub mod filter {
        pub use lictor_api::call::filter::{Filter, FilterError as BadFilter};
        pub mod shape {
            pub use lictor_api::call::filter::shape::{
                CATALOG_SERVICE, CHECK, Fields, HEALTH, LOGIN, MEMBER, NODE, NODE_DUMP, SERVICE,
                SelectorError as Unknown, Shape,
            };
        }
    }
    pub mod subscription {
        pub use lictor_api::call::subscription::{PARTIAL, Position, Shape, Subscription, Watch};
    }
}

pub mod forward {
    pub use lictor_dispatch::cache::state::{CachedRows as Held, Entries as Parts, STALE, Snapshot as ToSave};
    pub use lictor_dispatch::compat::{
        Host, alias_status as aliased, authorize_backup as may_save, certificate, confirmed_view as current,
        fetch_own_rows as own_rows, fetch_rows as part, identify, identify_locally as identify_here,
        is_route_authorized as admits, join, next_follow_message as changes, seen_by_agent, serve, serve_forwarded,
        servers, servers_differ as other_servers, settings, submit, submit_forwarded, visible_rows as seen,
    };
    pub use lictor_dispatch::dispatch::write::action_response as acted;
    pub use lictor_dispatch::forward::{
        Decision as Next, Placement as Where, RetryState as Journey, ensure_leader as still_leads,
        leadership_differs as other_leadership, outcome_unknown, place, place_read, place_write,
        proposal_attempt as proposed, unserved_response as given_up,
    };
    pub use lictor_dispatch::host::{Attempt, Operation};
    pub use lictor_dispatch::port::enrol::EnrolmentError as NotEnrolled;
    pub use lictor_dispatch::sync::Submitter as By;
}

pub mod http {
    pub use lictor_api::http::{Context, Handler, pretty};
    pub mod acl {
        pub use lictor_api::http::acl::{FILTERED, MISSING_RULE, denied, replication, token_error as stranger};
        pub mod agent {
            pub use lictor_api::http::acl::agent::set;
        }
        pub mod login {
            pub use lictor_api::http::acl::login::{login, logout};
        }
        pub mod methods {
            pub use lictor_api::http::acl::methods::{
                delete, delete_rule, get, get_rule, list, list_rules, put, put_rule,
            };
        }
        pub mod policies {
            pub use lictor_api::http::acl::policies::{delete, get, get_named, list, put};
        }
        pub mod rights {
            pub use lictor_api::http::acl::rights::{authorize, why};
        }
        pub mod roles {
            pub use lictor_api::http::acl::roles::{delete, get, get_named, list, put};
        }
        pub mod templates {
            pub use lictor_api::http::acl::templates::{get, list, preview};
        }
        pub mod tokens {
            pub use lictor_api::http::acl::tokens::{bootstrap, clone, delete, get, list, own, put};
        }
    }
    pub mod agent {
        pub mod checks {
            pub use lictor_api::http::agent::checks::{
                deregister, fail, history, list, pass, register, run, update, warn,
            };
        }
        pub mod health {
            pub use lictor_api::http::agent::health::{by_id, by_name};
        }
        pub mod identity {
            pub use lictor_api::http::agent::identity::{show, version};
        }
        pub mod insight {
            pub use lictor_api::http::agent::insight::{host, metrics, metrics_stream as figures, monitor};
        }
        pub mod maintenance {
            pub use lictor_api::http::agent::maintenance::{node, service};
        }
        pub mod members {
            pub use lictor_api::http::agent::members::{force_leave, join, leave, list, reload};
        }
        pub mod services {
            pub use lictor_api::http::agent::services::{deregister, list, register, show};
        }
        pub mod stats {
            pub use lictor_api::http::agent::stats::{Stats, stats};
        }
    }
    pub mod answer {
        pub use lictor_api::http::answer::{
            Freshness, act_reply, bad_query, boolean, cached, finish, fired, local_reply, no_session, not_found,
            read_headers, read_reply, recovery, refused_looks, refused_read, reloaded, too_large, write_reply,
        };
    }
    pub mod autopilot {
        pub use lictor_api::http::autopilot::{
            HealthSummary as Tally, configuration, health, report, set_configuration, state,
        };
    }
    pub mod catalog {
        pub use lictor_api::http::catalog::{
            datacenters, deregister, native, node, node_services, nodes, register, service, services,
        };
    }
    pub mod changes {
        pub use lictor_api::http::changes::list;
    }
    pub mod connect {
        pub use lictor_api::http::connect::{
            authorize, cached_roots as kept_roots, configuration, leaf, read_signed, roots, set_configuration, sign,
            signed, signing_request as signing_call,
        };
    }
    pub mod coordinate {
        pub use lictor_api::http::coordinate::{datacenters, node, nodes, update};
    }
    pub mod event {
        pub use lictor_api::http::event::{fire, list};
    }
    pub mod health {
        pub use lictor_api::http::health::{checks, native, node, service, services, state, troubles};
    }
    pub mod keyring {
        pub use lictor_api::http::keyring::{change, keyring_response as told, list};
    }
    pub mod kv {
        pub use lictor_api::http::kv::{delete, get, put};
    }
    pub mod lock {
        pub use lictor_api::http::lock::sequencer;
    }
    pub mod mesh {
        pub use lictor_api::http::mesh::{chain, check, ingress, matched, none, of_gateway};
    }
    pub mod openapi {
        pub use lictor_api::http::openapi::{
            ARCHIVE, BYTES, Content, Doc, EVENTS, Make, Other, PEM, TEXT, json, list, one, shape, words,
        };
        pub mod acl {
            pub use lictor_api::http::openapi::acl::{
                AclQuestion as Wish, AgentTokenGiven, AuthMethodDefinition, BindingRuleDefinition, BootstrapRequest,
                LoginRequest, PolicyDefinition, RoleDefinition, TokenDefinition, Variables,
            };
        }
        pub mod body {
            pub use lictor_api::http::openapi::body::{
                AutopilotSettings, CertificateSettings, CheckDefinition, CheckUpdate, Connection, CoordinateUpdate,
                Deregistration, GossipKey, Operation, QueryDefinition, Registration, ServiceDefinition, SessionRequest,
                SigningRequest, Success, Written,
            };
        }
        pub mod fields {
            pub use lictor_api::http::openapi::fields::{UnknownFieldError as Unknown, check};
        }
        pub mod param {
            pub use lictor_api::http::openapi::param::{
                ALLOW_STALE as ANYONE, BACKUP, BLOCKING as BLOCK, CHAIN, CHANGES, CHECK_NODE as ON, CONFIRM,
                CONSISTENCY as FRESH, DATACENTER as HERE, EVENT, EVENTS, EXECUTE, EXPANDED, FENCE, FILTER,
                FORCE_LEAVE as SEND_AWAY, FORMAT, GLOBAL, HASH, HISTORY as PAST, INTENTION_CHECK as MAY_CONNECT,
                KEY_DELETE, KEY_PUT, KEYRING, KEYS, KIND, LOCAL_ONLY as POOLS, LOG, MAINTENANCE, MATCH, MEMBERS, META,
                METRICS, NEAR, NOTE, PARTIAL, PASSING, PEER, PEM, PRETTY, Param, READ, REGISTER, REPORT, ROLES, RULES,
                SEGMENT, SETTINGS, TAG, TOKENS, TRANSFER_LEADER as SUCCESSOR, WAN, WATCH, WHY,
            };
        }
    }
    pub mod operator {
        pub use lictor_api::http::operator::{raft_configuration, recover, remove_peer, transfer_leader};
    }
    pub mod options {
        pub use lictor_api::http::options::{
            blocking, consistency, enable, filter, here, here_by, node_meta, own_datacenter, passing, read, read_as,
            read_list, read_now, tags, unless_in, wait,
        };
    }
    pub mod pattern {
        pub use lictor_api::http::pattern::Pattern;
    }
    pub mod prepared {
        pub use lictor_api::http::prepared::{create, delete, execute, explain, get, list, update};
    }
    pub mod refusal {
        pub use lictor_api::http::refusal::{fault, text};
    }
    pub mod registration {}
    pub mod route {
        pub use lictor_api::http::route::{Body, Permission, Route, ServedBy};
    }
    pub mod routes {
        pub use lictor_api::http::routes::{Found, ROUTES, body, find, plan};
    }
    pub mod servers {
        pub use lictor_api::http::servers::list;
    }
    pub mod session {
        pub use lictor_api::http::session::{create, destroy, info, list, of_node, renew};
    }
    pub mod snapshot {
        pub use lictor_api::http::snapshot::{restore, save};
    }
    pub mod status {
        pub use lictor_api::http::status::{leader, peers};
    }
    pub mod txn {
        pub use lictor_api::http::txn::put;
    }
    pub mod ui {
        pub use lictor_api::http::ui::{
            exported, metrics_proxy, node, nodes, of_gateway, overview, services, topology,
        };
    }
    pub mod usage {
        pub use lictor_api::http::usage::{Instances, Usage, usage};
    }
    pub mod watch {
        pub use lictor_api::http::routes::serve_watch as stream;
        pub use lictor_api::http::watch::WATCHES_MAX;
        pub mod feed {
            pub use lictor_api::http::watch::feed::{Feed, MalformedResponseError as Strange};
        }
    }
    pub mod wire {
        pub use lictor_api::http::wire::{
            AgentService, Encoded, Leaf, Metrics, WireCheck, WireCoordinate, WireId, WireMember, WirePlace,
            WireSession, acl_row, content_hash, dump, encode, events, fired, gzip, json, own_service, prometheus,
            read_rfc3339, reply, rfc3339, shown, transaction, transaction_failed,
        };
    }
}

pub mod hub {
    pub use lictor_api::hub::{
        Counters, Found, Full, Hub, Recent, Unheard, WAITERS_MAX, WaitId, Waiter, is_news_of_own,
    };
    pub use lictor_dispatch::compat::find;
}

pub mod rpc {
    pub use lictor_api::rpc::{
        Answered, AskedCertificate, AskedPart, AskedSettings, AskedToFollow, AskedToSave, BEAT, CALL_MAX, ENVELOPE_MAX,
        Failed, Forwarded, HOPS_MAX, Hello, Malformed, News, PATHS, Paths, Refusal, Saved, Signature, Submission,
        Submitted, Told, VERSION, decode, encode, read_part, write_news, write_part,
    };
    pub use lictor_dispatch::compat::read_news;
}
