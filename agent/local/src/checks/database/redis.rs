//! Redis's protocol RESP 2. Each command waits for the previous reply, so that none is sent that is bound to fail.

use super::{Database, DatabaseError, Exchange, Role, decode};
use crate::checks::protocol::{RESPONSE_MAX, quote};

const FULL: &[u8] = b"ERR max number of clients";
/// Parts of the errors by which servers and proxies deny only one command, in lower case.
const COMMAND_DENIALS: [&str; 7] =
    ["noperm", "noauth", "unknown command", "unknown subcommand", "unsupported", "not supported", "not allowed"];

enum Reply<'a> {
    Status(&'a [u8]),
    Error(&'a [u8]),
    Text(&'a [u8]),
    Invalid,
}

impl Reply<'_> {
    /// Whether the reply is the text of `INFO`, and has this line.
    fn has(&self, field: &str) -> bool {
        let is_field = |line: &[u8]| line.trim_ascii() == field.as_bytes();
        matches!(self, Self::Text(text) if text.split(|byte| *byte == b'\n').any(is_field))
    }

    /// The check's failure, if the reply is an error that may affect other clients too.
    fn failure(&self, command: &'static str) -> Option<DatabaseError> {
        let Self::Error(error) = self else { return None };
        let text = String::from_utf8_lossy(error).to_ascii_lowercase();
        let is_denial = COMMAND_DENIALS.iter().any(|denial| text.contains(denial));
        (!is_denial).then(|| DatabaseError::CommandRefused(command, quote(error)))
    }
}

pub(super) fn judge(
    database: &Database,
    mut response: &[u8],
    exchange: &mut Exchange,
) -> Option<Result<(), DatabaseError>> {
    let Exchange { requests, passes_if_closed, denial, is_shard, .. } = exchange;
    let mut call = |words: &[&[u8]]| {
        requests.extend(format!("*{}\r\n", words.len()).bytes());
        for word in words {
            requests.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
        }
        let reply = read_reply(&mut response)?;
        if matches!(reply, Reply::Error(error) if error.starts_with(b"NOPERM") || error.starts_with(b"NOAUTH")) {
            *denial = Some(format!("the command {}", String::from_utf8_lossy(words[0])));
        }
        Some(reply)
    };
    if let Some(password) = &database.password {
        let user = decode(&database.user);
        let password = decode(password.reveal());
        let reply = if user.is_empty() { call(&[b"AUTH", &password]) } else { call(&[b"AUTH", &user, &password]) };
        if let Reply::Error(error) = reply? {
            // Except for "too many clients", show only the error code: the rest may echo the command with its password.
            let code = error.split(|byte| *byte == b' ').next().unwrap_or_default();
            let shown = if error.starts_with(FULL) { error } else { code };
            return Some(Err(DatabaseError::LoginRefused(quote(shown))));
        }
    }
    match call(&[b"PING"])? {
        Reply::Status(b"PONG") => {}
        Reply::Error(error) if error.starts_with(b"NOPERM") => {}
        Reply::Error(error) if error.starts_with(b"NOAUTH") => {
            return Some(database.judge_role(Err("it asks for a password")));
        }
        // Only a replica replies with `MASTERDOWN`.
        Reply::Error(error) if error.starts_with(b"MASTERDOWN") && database.role == Some(Role::Primary) => {
            return Some(database.judge_role(Ok(Role::Replica)));
        }
        Reply::Error(error) => return Some(Err(DatabaseError::PingRefused(quote(error)))),
        _ => return Some(Err(DatabaseError::OtherProtocol("Redis"))),
    }
    *passes_if_closed = database.role.is_none();

    let replication = call(&[b"INFO", b"replication"])?;
    if let Some(error) = replication.failure("INFO") {
        return Some(Err(error));
    }
    if database.role == Some(Role::Primary) && replication.has("role:slave") {
        return Some(database.judge_role(Ok(Role::Replica)));
    }
    // A replica that lost its primary still serves its copy, so fail only if it never connected or a role is required.
    let needs_link = database.role.is_some() || replication.has("master_link_down_since_seconds:-1");
    if needs_link && replication.has("master_link_status:down") {
        return Some(Err(DatabaseError::NoLink));
    }
    let roles = [("role:master", Role::Primary), ("role:slave", Role::Replica)];
    let Some((_, role)) = roles.into_iter().find(|(field, _)| replication.has(field)) else {
        return Some(database.judge_role(Err("`INFO replication` does not show it")));
    };
    // A primary with too few replicas refuses writes. `INFO` has this field only if `min-replicas-to-write` is set.
    if role == Role::Primary && database.role == Some(role) && replication.has("min_slaves_good_slaves:0") {
        return Some(Err(DatabaseError::NoReplica));
    }

    let cluster = call(&[b"INFO", b"cluster"])?;
    if let Some(error) = cluster.failure("INFO") {
        return Some(Err(error));
    }
    *is_shard = cluster.has("cluster_enabled:1");
    if *is_shard {
        let state = call(&[b"CLUSTER", b"INFO"])?;
        if let Some(error) = state.failure("CLUSTER INFO") {
            return Some(Err(error));
        }
        if state.has("cluster_state:fail") {
            return Some(Err(DatabaseError::ClusterDown));
        }
    }
    Some(database.judge_role(Ok(role)))
}

/// Reads one reply from the response; `None` if it is incomplete.
fn read_reply<'a>(response: &mut &'a [u8]) -> Option<Reply<'a>> {
    let line;
    (line, *response) = response.split_at(response.iter().position(|byte| *byte == b'\n')? + 1);
    Some(match line.trim_ascii_end() {
        [b'+', status @ ..] => Reply::Status(status),
        [b'-', error @ ..] => Reply::Error(error),
        [b'$', length @ ..] => {
            let length = String::from_utf8_lossy(length).parse::<usize>().ok();
            let Some(length) = length.filter(|length| *length < RESPONSE_MAX) else { return Some(Reply::Invalid) };
            let text;
            (text, *response) = response.split_at_checked(length + "\r\n".len())?;
            Reply::Text(text)
        }
        _ => Reply::Invalid,
    })
}
