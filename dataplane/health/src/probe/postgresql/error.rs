//! Classifies the errors of PostgreSQL and PgBouncer (PostgreSQL documentation, "Error Codes").

use std::net::SocketAddr;

use crate::probe::Failure;

const TOO_MANY_CONNECTIONS: &str = "53300";
/// The class of failed authorizations.
const INVALID_AUTHORIZATION: &str = "28";
const UNKNOWN_DATABASE: &str = "3D000";
const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// PgBouncer gives this code to all its errors, and to those that it passes on from a login to its database. Only the text tells them apart.
const PGBOUNCER: &str = "08P01";

/// PgBouncer's limits on clients, and then those of its database.
const PGBOUNCER_FULL: [&str; 5] = [
    "no more connections allowed",
    "client connections exceeded",
    "too many clients",
    "too many connections",
    "remaining connection slots",
];

/// The errors of PgBouncer that no other login would avoid.
const PGBOUNCER_NOT_SERVING: [&str; 5] = ["server", "database system", "shutting down", "timeout", "is disabled"];

/// An ErrorResponse.
pub(super) struct ServerError {
    /// The SQLSTATE.
    code: String,
    pub(super) text: String,
}

impl ServerError {
    pub(super) fn parse(fields: &[u8]) -> ServerError {
        let field = |tag: u8| {
            let mut fields = fields.split(|byte| *byte == 0);
            let value = fields.find_map(|field| field.strip_prefix(&[tag]));
            String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
        };
        ServerError {
            code: field(b'C'),
            text: field(b'M'),
        }
    }

    /// Whether the server refuses this login, and may admit another.
    pub(super) fn is_denial(&self) -> bool {
        match self.code.as_str() {
            PGBOUNCER => !self.is_full() && !self.mentions(&PGBOUNCER_NOT_SERVING),
            UNKNOWN_DATABASE | INSUFFICIENT_PRIVILEGE => true,
            code => code.starts_with(INVALID_AUTHORIZATION),
        }
    }

    pub(super) fn into_failure(self, target: SocketAddr) -> Failure {
        let is_full = self.is_full();
        let message = self.text;
        if is_full {
            Failure::Full { target, message }
        } else {
            Failure::Server { target, message }
        }
    }

    fn is_full(&self) -> bool {
        self.code == TOO_MANY_CONNECTIONS || (self.code == PGBOUNCER && self.mentions(&PGBOUNCER_FULL))
    }

    fn mentions(&self, phrases: &[&str]) -> bool {
        phrases.iter().any(|phrase| self.text.contains(phrase))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tests with real servers have Debian's PgBouncer, which lacks some of these.
    #[test]
    fn the_text_classifies_the_errors_of_pgbouncer() {
        for (text, is_full, is_denial) in [
            ("client connections exceeded (max_db_client_connections)", true, false),
            (
                "server login has been failing, cached error: sorry, too many clients already (server_login_retry)",
                true,
                false,
            ),
            ("the database system is starting up", false, false),
            ("pooler is shutting down", false, false),
            ("query_wait_timeout", false, false),
            ("SASL authentication failed", false, true),
            ("no such database: postgres", false, true),
        ] {
            let error = ServerError::parse(format!("SFATAL\0C08P01\0M{text}\0\0").as_bytes());
            assert_eq!((error.is_full(), error.is_denial()), (is_full, is_denial), "{text}");
        }
    }
}
