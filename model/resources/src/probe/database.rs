//! A probe that logs in to a database, and asks whether it takes writes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A login and a query.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DatabaseProbe {
    /// The protocol.
    pub engine: Engine,
    /// The servers that pass.
    pub role: DatabaseRole,
    /// The name of the Secret with the login. Without one, the probe has no password.
    pub secret: Option<String>,
    /// Whether a Redis server fails if the user may not run `PING`, without which the probe cannot see that the server is loading.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub requires_ping: bool,
}

impl DatabaseProbe {
    /// Whether a server passes although it denies the login, which still shows that it runs.
    pub fn accepts_denial(&self) -> bool {
        self.secret.is_none() && self.role == DatabaseRole::Any && self.engine != Engine::Galera
    }
}

/// The protocol of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Engine {
    /// PostgreSQL and PgBouncer.
    PostgreSql,
    /// MySQL and MariaDB.
    MySql,
    /// The same, where only a synced server passes.
    Galera,
    /// Redis and compatible servers.
    Redis,
}

/// The servers that pass a database check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum DatabaseRole {
    /// Every server that answers.
    Any,
    /// A server that takes writes.
    Primary,
    /// A server that is read-only.
    Replica,
}
