//! The handshake of MySQL and MariaDB. They block a host that abandons `max_connect_errors` handshakes, so the check
//! completes each, without a password. A denied login does not count towards that limit, but against the account.

use super::{Database, DatabaseError, Exchange, Login, decode};
use crate::checks::protocol::{RESPONSE_MAX, quote};

/// `CLIENT_LONG_PASSWORD`, `CLIENT_PROTOCOL_41`, `CLIENT_SECURE_CONNECTION` and `CLIENT_PLUGIN_AUTH`
const CAPABILITIES: u32 = 0x1 | 0x200 | 0x8000 | 0x8_0000;
const UTF8: u8 = 33;
const QUIT: u8 = 1;
/// `COM_QUERY` with a statement that does nothing, and needs no privilege. A Galera node without a quorum refuses it, but
/// accepts logins, `SHOW` and `SELECT 1`.
const QUERY: &[u8] = b"\x03DO 1";
const ED25519_SIGNATURE: [u8; 64] = [0; 64];
/// The error codes that reject only this client. Any other error may affect all clients.
const DENIALS: [u16; 19] = [
    1044, // ER_DBACCESS_DENIED_ERROR
    1045, // ER_ACCESS_DENIED_ERROR
    1129, // ER_HOST_IS_BLOCKED
    1130, // ER_HOST_NOT_PRIVILEGED
    1184, // ER_NEW_ABORTING_CONNECTION, when init_connect needs a privilege
    1203, // ER_TOO_MANY_USER_CONNECTIONS
    1226, // ER_USER_LIMIT_REACHED
    1227, // ER_SPECIFIC_ACCESS_DENIED_ERROR
    1251, // ER_NOT_SUPPORTED_AUTH_MODE
    1275, // ER_SERVER_IS_IN_SECURE_AUTH_MODE
    1524, // ER_PLUGIN_IS_NOT_LOADED
    1698, // ER_ACCESS_DENIED_NO_PASSWORD_ERROR
    1820, // ER_MUST_CHANGE_PASSWORD
    1862, // ER_MUST_CHANGE_PASSWORD_LOGIN
    3118, // ER_ACCOUNT_HAS_BEEN_LOCKED
    3159, // ER_SECURE_TRANSPORT_REQUIRED
    3955, // ER_USER_ACCESS_DENIED_FOR_USER_ACCOUNT_BLOCKED_BY_PASSWORD_LOCK
    4150, // MariaDB's ER_USER_IS_BLOCKED
    4151, // MariaDB's ER_ACCOUNT_HAS_BEEN_LOCKED
];
/// The dedicated user that the check logs in as, so that denied logins lock no application's account.
pub(super) const OWN_USER: &str = "lictor";

pub(super) fn judge(
    database: &Database,
    mut response: &[u8],
    exchange: &mut Exchange,
) -> Option<Result<(), DatabaseError>> {
    let result = loop {
        let (&[low, middle, high, sequence], rest) = response.split_first_chunk::<4>()?;
        let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
        if length >= RESPONSE_MAX {
            break Err(DatabaseError::OtherProtocol("MySQL"));
        }
        let body;
        (body, response) = rest.split_at_checked(length)?;
        let is_greeted = exchange.login != Login::Unsent;
        let has_session = exchange.login == Login::Accepted;
        let next = sequence.wrapping_add(1);
        match body {
            [10, ..] if !is_greeted => {
                exchange.requests = packet(next, &handshake_response(database));
                exchange.login = Login::Unanswered;
            }
            [0xff, low, high, text @ ..] => break judge_error(u16::from_le_bytes([*low, *high]), text, exchange),
            _ if has_session => break Ok(()),
            [0, ..] if is_greeted => {
                exchange.login = Login::Accepted;
                exchange.requests.extend(packet(0, QUERY));
                exchange.passes_if_closed = true;
            }
            // The server switches to ed25519 authentication, where a reply of another length breaks the handshake.
            [0xfe, method @ ..] if is_greeted && method.starts_with(b"client_ed25519\0") => {
                exchange.requests.extend(packet(next, &ED25519_SIGNATURE));
            }
            [0xfe | 1, ..] if is_greeted => exchange.requests.extend(packet(next, &[])),
            _ => break Err(DatabaseError::OtherProtocol("MySQL")),
        }
    };
    if exchange.login == Login::Accepted {
        exchange.requests.extend(packet(0, &[QUIT]));
    }
    Some(result)
}

fn judge_error(code: u16, text: &[u8], exchange: &mut Exchange) -> Result<(), DatabaseError> {
    // After `#` comes a SQLSTATE.
    let text = if let [b'#', _, _, _, _, _, text @ ..] = text { text } else { text };
    let error = format!("{} (error {code})", quote(text));

    match (DENIALS.contains(&code), exchange.login) {
        (true, Login::Unanswered) => {
            exchange.login = Login::Denied;
            exchange.denial = Some(format!("{error}; let the user {OWN_USER} log in without a password"));
        }
        (true, _) => exchange.denial = Some(error),
        (false, Login::Accepted) => return Err(DatabaseError::QueryRefused(error)),
        (false, _) => return Err(DatabaseError::SessionRefused("MySQL", error)),
    }
    Ok(())
}

fn handshake_response(database: &Database) -> Vec<u8> {
    let limits = [CAPABILITIES, RESPONSE_MAX as u32].map(u32::to_le_bytes).concat();
    // The user ends with a zero, and the password has the length zero.
    [&limits[..], &[UTF8], &[0; 23], &decode(&database.user), &[0, 0], b"mysql_native_password\0"].concat()
}

pub(super) fn packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32).to_le_bytes()[..3], &[sequence], body].concat()
}
