//! The address in the definition of a check.

use super::database::Database;
use super::kind::UNIX;
use super::protocol::InvalidProtocol;
use std::fmt;

/// A check's address: `host:port`, a unix socket, or a URL. It is displayed with `***` for anything that could be a
/// credential, because check outputs are public. A valid address still leads to the same target after that.
pub(super) struct Address<'a> {
    text: &'a str,
    database: Result<Option<Database>, InvalidProtocol>,
}

impl<'a> Address<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        Self { text, database: Database::parse(text) }
    }

    /// The database that the address names; `None` unless it is a valid database URL.
    pub(super) fn database(&self) -> Option<&Database> {
        self.database.as_ref().ok()?.as_ref()
    }

    /// Where the part to hide ends; `None` if there is none.
    fn secret_end(&self) -> Option<usize> {
        match &self.database {
            // Hide nothing: the check needs the user name, and a URL with a password is invalid.
            Ok(Some(database)) if !database.has_secret_user() => None,
            Ok(None) if self.text.starts_with(UNIX) => None,
            // Parameters may hold a password anywhere.
            Ok(None) | Err(_) if self.text.contains(['?', ';', '=']) => Some(self.text.len()),
            _ => self.text.rfind('@'),
        }
    }
}

impl fmt::Display for Address<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(end) = self.secret_end() else { return formatter.write_str(self.text) };
        let is_scheme = |text: &&str| text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
        let scheme = self.text.split_once("://").map(|(scheme, _)| scheme).filter(is_scheme);
        let start = scheme.map_or(0, |scheme| scheme.len() + "://".len());
        write!(formatter, "{}***{}", &self.text[..start], &self.text[end..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_strings_lose_their_credentials() {
        for (address, shown) in [
            ("amqp://app:secret@queue/shop", "amqp://***@queue/shop"),
            ("redis://app:secret@cache?role=primary", "redis://***@cache?role=primary"),
            ("postgresql+asyncpg://app:se/c@ret@db", "postgresql+asyncpg://***@db"),
            ("postgres://app:secret@db", "postgres://***@db"),
            ("nats://secret@queue:4222", "nats://***@queue:4222"),
            ("redis://secret=@cache", "redis://***@cache"),
            ("app:secret@tcp(db:3306)/shop", "***@tcp(db:3306)/shop"),
            ("app:se://cret@db:1", "***@db:1"),
            ("mysql://db:3306/shop?password=se@cret", "mysql://***"),
            ("jdbc:postgresql://db/shop?password=secret", "***"),
            ("Server=db;Password=secret", "***"),
        ] {
            assert_eq!(Address::parse(address).to_string(), shown);
        }
        for address in
            ["db:5432", "[::1]:80", "db", "unix:///run/app@1.sock", "postgres://app@db/shop", "redis://cache"]
        {
            assert_eq!(Address::parse(address).to_string(), address);
        }
        assert_eq!(Database::parse("redis://***@cache").unwrap().unwrap().address(), "cache:6379");
    }
}
