//! PostgreSQL's protocol 3.0, also as PgBouncer speaks it.

use super::{Database, DatabaseError, Exchange, Role, decode};
use crate::checks::protocol::{RESPONSE_MAX, quote};

/// An empty query. PgBouncer accepts a login by itself, so only a query shows the state of its database.
const EMPTY_QUERY: &[u8] = b";\0";
const ROLE_QUERY: &[u8] = b"SELECT pg_is_in_recovery()\0";
/// PgBouncer has one SQLSTATE for all errors. These parts of its messages mean that it rejects only this client.
const POOLER_REJECTIONS: [&str; 8] = [
    "authentication failed",
    "invalid command",
    "login rejected",
    "no authentication method",
    "no such database",
    "no such user",
    "not allowed",
    "SSL required",
];

pub(super) fn judge(
    database: &Database,
    mut response: &[u8],
    exchange: &mut Exchange,
) -> Option<Result<(), DatabaseError>> {
    exchange.requests = startup_message(database);

    let mut has_session = false;
    let mut role = Err("it does not say");
    let result = loop {
        // A message has a byte for its kind, and a length that includes its own four bytes.
        let (&[kind, length @ ..], rest) = response.split_first_chunk::<5>()?;
        let Some(length) = (u32::from_be_bytes(length) as usize).checked_sub(4).filter(|length| *length < RESPONSE_MAX)
        else {
            break Err(DatabaseError::OtherProtocol("PostgreSQL"));
        };
        let body;
        (body, response) = rest.split_at_checked(length)?;

        match (kind, body) {
            // Skip `AuthenticationOk`, informational messages, and those around a result's rows. Even after
            // `AuthenticationOk`, the server may refuse the session.
            (b'R', [0, 0, 0, 0]) | (b'S' | b'K' | b'N' | b'v' | b'T' | b'C' | b'I', _) => {}
            (b'R', _) => break database.judge_role(Err("it asks for a password; name a user that it trusts")),
            (b'D', [.., value]) => role = Ok(if *value == b't' { Role::Replica } else { Role::Primary }),
            // `ReadyForQuery`
            (b'Z', _) if has_session => break database.judge_role(role),
            (b'Z', _) => {
                has_session = true;
                exchange.requests.extend(message(b'Q', database.role.map_or(EMPTY_QUERY, |_| ROLE_QUERY)));
                exchange.passes_if_closed = database.role.is_none();
            }
            (b'E', _) => break judge_error(database, body, exchange),
            _ => break Err(DatabaseError::OtherProtocol("PostgreSQL")),
        }
    };

    if has_session {
        exchange.requests.extend(message(b'X', &[]));
    }
    Some(result)
}

/// Judges an `ErrorResponse`. A server that rejects only this user or database serves others.
fn judge_error(database: &Database, body: &[u8], exchange: &mut Exchange) -> Result<(), DatabaseError> {
    let field = |tag| body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[tag])).unwrap_or_default();
    let code = field(b'C');
    let text = String::from_utf8_lossy(field(b'M'));
    let error = format!("{} (SQLSTATE {})", quote(text.as_bytes()), quote(code));
    let is_serving = match code {
        // Invalid authorization, an unknown database, and a missing privilege.
        [b'2', b'8', ..] | b"3D000" | b"42501" => true,
        b"08P01" => POOLER_REJECTIONS.iter().any(|rejection| text.contains(rejection)),
        _ => false,
    };
    if !is_serving {
        return Err(DatabaseError::SessionRefused("PostgreSQL", error));
    }
    database.judge_role(Err(exchange.denial.insert(error)))
}

fn startup_message(database: &Database) -> Vec<u8> {
    let name = if database.name.is_empty() { "postgres" } else { &database.name };
    let fields = ["user", &database.user, "database", name, "application_name", "lictor", ""];
    let body: Vec<u8> = fields.into_iter().flat_map(|field| decode(field).into_iter().chain([0])).collect();
    [&(body.len() as u32 + 8).to_be_bytes()[..], &[0, 3, 0, 0], &body].concat()
}

pub(super) fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}
