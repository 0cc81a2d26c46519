//! The handshake of MySQL and MariaDB. They block a host that abandons `max_connect_errors` handshakes, so the check
//! completes each, without a password. A denied login does not count.

use super::{Database, DatabaseError, Exchange, decode};
use crate::checks::protocol::{RESPONSE_MAX, quote};

/// `CLIENT_LONG_PASSWORD`, `CLIENT_PROTOCOL_41`, `CLIENT_SECURE_CONNECTION` and `CLIENT_PLUGIN_AUTH`
const CAPABILITIES: u32 = 0x1 | 0x200 | 0x8000 | 0x8_0000;
const UTF8: u8 = 33;
const QUIT: u8 = 1;
/// `COM_QUERY` with a statement that does nothing, and needs no privilege. A Galera node without a quorum refuses it, but
/// accepts logins, `SHOW` and `SELECT 1`.
const QUERY: &[u8] = b"\x03DO 1";
const ED25519_SIGNATURE: [u8; 64] = [0; 64];
/// The errors of a server that serves no client: it has too many connections, lacks memory, is not part of its Galera
/// cluster, is shutting down, lacks a thread, is in offline mode, or is a ProxySQL without backends.
const OUTAGES: [u16; 7] = [1040, 1041, 1047, 1053, 1135, 3032, 9001];

pub(super) fn judge(
    database: &Database,
    mut response: &[u8],
    exchange: &mut Exchange,
) -> Option<Result<(), DatabaseError>> {
    let mut has_session = false;
    let result = loop {
        let (&[low, middle, high, sequence], rest) = response.split_first_chunk::<4>()?;
        let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
        if length >= RESPONSE_MAX {
            break Err(DatabaseError::OtherProtocol("MySQL"));
        }
        let body;
        (body, response) = rest.split_at_checked(length)?;
        let is_greeted = !exchange.requests.is_empty();
        let next = sequence.wrapping_add(1);
        match body {
            [10, ..] if !is_greeted => exchange.requests = packet(next, &handshake_response(database)),
            [0xff, low, high, text @ ..] => {
                let code = u16::from_le_bytes([*low, *high]);
                // After `#` comes a SQLSTATE.
                let text = if let [b'#', _, _, _, _, _, text @ ..] = text { text } else { text };
                let error = format!("{} (error {code})", quote(text));
                if OUTAGES.contains(&code) && has_session {
                    break Err(DatabaseError::QueryRefused(error));
                }
                if OUTAGES.contains(&code) {
                    break Err(DatabaseError::SessionRefused("MySQL", error));
                }
                exchange.denial = Some(error);
                break Ok(());
            }
            _ if has_session => break Ok(()),
            [0, ..] if is_greeted => {
                has_session = true;
                exchange.requests.extend(packet(0, QUERY));
                exchange.passes_if_closed = true;
            }
            // The server asks for the password by another method. For this one, another length breaks the handshake.
            [0xfe, method @ ..] if is_greeted && method.starts_with(b"client_ed25519\0") => {
                exchange.requests.extend(packet(next, &ED25519_SIGNATURE));
            }
            [0xfe | 1, ..] if is_greeted => exchange.requests.extend(packet(next, &[])),
            _ => break Err(DatabaseError::OtherProtocol("MySQL")),
        }
    };
    if has_session {
        exchange.requests.extend(packet(0, &[QUIT]));
    }
    Some(result)
}

fn handshake_response(database: &Database) -> Vec<u8> {
    let limits = [CAPABILITIES, RESPONSE_MAX as u32].map(u32::to_le_bytes).concat();
    // The user ends with a zero, and the password has the length zero.
    [&limits[..], &[UTF8], &[0; 23], &decode(&database.user), &[0, 0], b"mysql_native_password\0"].concat()
}

pub(super) fn packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32).to_le_bytes()[..3], &[sequence], body].concat()
}
