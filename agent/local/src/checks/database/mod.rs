//! TCP checks whose address is a database URL. Each protocol is a pure function of all bytes received so far.

mod mysql;
mod postgres;
mod redis;
#[cfg(test)]
mod tests;

use super::Outcome;
use super::protocol::InvalidProtocol;
use lictor_catalog::model::Secret;
use percent_encoding::percent_decode_str;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Postgres,
    Redis,
    Mysql,
}

/// A database server's role in replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Primary,
    Replica,
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if *self == Self::Primary { "primary" } else { "replica" })
    }
}

/// Why the check of a database is critical. The texts are the server's, and are already quoted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DatabaseError {
    #[error("the response is not {0}'s")]
    OtherProtocol(&'static str),
    #[error("{0} refuses sessions: {1}")]
    SessionRefused(&'static str, String),
    #[error("MySQL refuses queries: {0}")]
    QueryRefused(String),
    #[error("Redis refuses the login with {0}")]
    LoginRefused(String),
    #[error("Redis responds with {0}")]
    PingRefused(String),
    #[error("Redis refuses {0} with {1}")]
    CommandRefused(&'static str, String),
    #[error("Redis is a replica without a link to its master")]
    NoLink,
    #[error("Redis refuses writes: it has no replica, and min-replicas-to-write is set")]
    NoReplica,
    #[error("the Redis cluster is down (CLUSTERDOWN)")]
    ClusterDown,
    #[error("the server is a {found}, not a {wanted}")]
    OtherRole { found: Role, wanted: Role },
    #[error("the server's role is unknown: {0}")]
    UnknownRole(String),
}

/// The target of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    protocol: Protocol,
    address: String,
    needs_tls: bool,
    /// The user name. It is percent-encoded, as are the password and the database name.
    user: String,
    password: Option<Secret>,
    name: String,
    role: Option<Role>,
}

/// The progress of a MySQL login.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Login {
    #[default]
    Unsent,
    /// Neither accepted nor denied.
    Unanswered,
    Accepted,
    /// The login was denied, which the server counts against the account.
    Denied,
}

/// The state of the exchange with a database, given the response bytes received so far.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Exchange {
    /// All bytes that the check must have sent since it connected, including the message that ends the session. When
    /// more of the response arrives, the new value begins with the previous one.
    pub requests: Vec<u8>,
    /// Passing, or critical with a reason. `None` if more of the response is needed.
    pub result: Option<Result<(), DatabaseError>>,
    /// Whether the check passes if the server closes the connection now, as proxies do after an unknown command.
    pub passes_if_closed: bool,
    pub login: Login,
    /// The server's message if it has denied the check's login or command. The check may still pass.
    denial: Option<String>,
    /// Whether the server is part of a Redis Cluster, which has a primary for each shard.
    is_shard: bool,
}

impl Database {
    /// Parses a database URL; `None` if it has no known database scheme.
    pub fn parse(url: &str) -> Result<Option<Self>, InvalidProtocol> {
        let scheme = url.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        let (protocol, default_user, default_port) = match scheme.as_deref() {
            Some("postgres" | "postgresql") => (Protocol::Postgres, "postgres", 5432),
            Some("redis" | "rediss") => (Protocol::Redis, "", 6379),
            Some("mysql" | "mariadb") => (Protocol::Mysql, mysql::OWN_USER, 3306),
            _ => return Ok(None),
        };

        // A later `@` or a `#` shows that a password has an unescaped delimiter.
        let is_plain = |uri: &http::Uri| !url.contains("%00") && !url.contains('#') && !uri.path().contains('@');
        let uri = url.parse::<http::Uri>().ok().filter(is_plain).ok_or(InvalidProtocol::Url)?;
        let authority = uri.authority().filter(|authority| !authority.host().is_empty()).ok_or(InvalidProtocol::Url)?;

        let (login, host) = authority.as_str().rsplit_once('@').unwrap_or_else(|| (default_user, authority.as_str()));
        let (user, password) = login.split_once(':').map_or((login, None), |(user, password)| (user, Some(password)));
        if protocol != Protocol::Redis && password.is_some() {
            return Err(InvalidProtocol::Password);
        }
        if protocol != Protocol::Redis && user.is_empty() {
            return Err(InvalidProtocol::Url);
        }

        let default_port = (host == authority.host()).then_some(default_port);
        let port = authority.port_u16().or(default_port).ok_or(InvalidProtocol::Url)?;
        let role = match uri.query() {
            None => None,
            Some("role=primary") if protocol != Protocol::Mysql => Some(Role::Primary),
            Some("role=replica") if protocol != Protocol::Mysql => Some(Role::Replica),
            Some(_) => return Err(InvalidProtocol::Parameter),
        };

        Ok(Some(Self {
            protocol,
            address: format!("{}:{port}", authority.host()),
            needs_tls: scheme.as_deref() == Some("rediss"),
            user: user.to_owned(),
            password: password.map(|password| password.to_owned().into()),
            name: uri.path().trim_start_matches('/').to_owned(),
            role,
        }))
    }

    pub(crate) const fn tests_role(&self) -> bool {
        self.role.is_some()
    }

    /// The server's address as `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    pub const fn needs_tls(&self) -> bool {
        self.needs_tls
    }

    pub fn is_mysql(&self) -> bool {
        self.protocol == Protocol::Mysql
    }

    pub fn user(&self) -> Vec<u8> {
        decode(&self.user)
    }

    /// Replaces the user of a MySQL URL by the check's own.
    pub fn use_own_user(&mut self) {
        if self.is_mysql() {
            mysql::OWN_USER.clone_into(&mut self.user);
        }
    }

    /// Whether the name before the `@` may be a password, as it is for `redis-cli`.
    pub(super) fn has_secret_user(&self) -> bool {
        self.protocol == Protocol::Redis
    }

    pub const fn has_password(&self) -> bool {
        self.password.is_some()
    }

    /// Takes the user and the password of `login`, if that is a URL of the same server.
    pub fn use_login(&mut self, login: &Self) {
        if login.protocol == self.protocol && login.address.eq_ignore_ascii_case(&self.address) {
            self.user.clone_from(&login.user);
            self.password.clone_from(&login.password);
        }
    }

    /// PostgreSQL's `SSLRequest`, which precedes the TLS handshake. The server agrees with `S`.
    pub fn tls_request(&self) -> Option<&'static [u8]> {
        (self.protocol == Protocol::Postgres).then_some(&[0, 0, 0, 8, 4, 210, 22, 47])
    }

    pub fn exchange(&self, response: &[u8]) -> Exchange {
        let mut exchange = Exchange::default();
        exchange.result = match self.protocol {
            Protocol::Postgres => postgres::judge(self, response, &mut exchange),
            Protocol::Redis => redis::judge(self, response, &mut exchange),
            Protocol::Mysql => mysql::judge(self, response, &mut exchange),
        };
        exchange
    }

    /// The outcome of an exchange that passes.
    pub fn success(&self, exchange: &Exchange) -> Outcome {
        if self.role == Some(Role::Primary) && !exchange.is_shard {
            return Outcome::Primary;
        }
        exchange.denial.clone().map_or(Outcome::Connected, Outcome::Denied)
    }

    /// Compares a working server's role with the required one. `found` is `Err` with the reason if the role is unknown.
    fn judge_role(&self, found: Result<Role, &str>) -> Result<(), DatabaseError> {
        match (self.role, found) {
            (Some(wanted), Ok(found)) if wanted != found => Err(DatabaseError::OtherRole { found, wanted }),
            (Some(_), Err(cause)) => Err(DatabaseError::UnknownRole(cause.to_owned())),
            _ => Ok(()),
        }
    }
}

fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}
