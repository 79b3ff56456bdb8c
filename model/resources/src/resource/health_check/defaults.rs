//! The defaults of a check that depend on where it is used.

use super::{ActiveHealthCheck, ActiveHealthCheckType};
use crate::level;
use crate::probe::{Check, DatabaseProbe, DatabaseRole, Engine, Probe, SecretScope};
use crate::settings::ProxyVersion;

/// The default interval of a probe that makes the server work.
const WORKING_INTERVAL_MS: u64 = 2_000;

/// The shortest default timeout. With three failures in a row, a server may stall for about six seconds.
const TIMEOUT_MS: u64 = 2_000;

/// The backendRef that a check is for.
#[derive(Clone, Debug)]
pub struct CheckContext {
    /// The cluster level.
    pub level: u32,
    /// The PROXY header that its sessions begin with.
    pub proxy: Option<ProxyVersion>,
    /// The Secrets that the check may read.
    pub secrets: SecretScope,
    /// Whether the check alone decides which endpoint is the single writer.
    pub elects_writer: bool,
    /// Whether sessions repeat a refused connect, by `timeout.tcp.retryTimeout`.
    pub retries: bool,
}

impl CheckContext {
    pub(super) fn check(&self, active: &ActiveHealthCheck) -> Check {
        let mut check = active.settings_behind(self.proxy);
        if self.level < level::SAFE_CHECKS {
            return check;
        }
        if let Some(database) = self.database_probe(active) {
            check.probe = Probe::Database(database);
        }
        if self.level >= level::FULL_SERVERS {
            match active.check_type {
                ActiveHealthCheckType::MQTT => check.probe = Probe::Mqtt,
                ActiveHealthCheckType::SMTP => check.probe = Probe::Smtp,
                _ => {}
            }
        }
        if active.interval.is_none() && !check.is_only_handshake() {
            check.options.unreachable_interval_ms = Some(check.interval_ms);
            check.interval_ms = WORKING_INTERVAL_MS;
        }
        if active.timeout.is_none() {
            check.timeout_ms = check.interval_ms.max(TIMEOUT_MS);
        }
        check
    }

    /// The default of `panicThreshold`. A session that repeats its connect makes the same test as a probe that only connects, so it may
    /// wait for an endpoint that is down.
    pub(super) fn panic_threshold(&self, check: &Check) -> Option<u8> {
        let is_same_test = check.is_only_handshake()
            && check.port.is_none()
            && check.address.is_none()
            && check.options.agent.is_none();
        (self.level >= level::SAFE_CHECKS && !(self.retries && is_same_test)).then_some(0)
    }

    fn database_probe(&self, active: &ActiveHealthCheck) -> Option<DatabaseProbe> {
        let engine = active.check_type.engine()?;
        let default = match self.elects_writer && engine != Engine::Galera {
            true => DatabaseRole::Primary,
            false => DatabaseRole::Any,
        };
        Some(DatabaseProbe {
            engine,
            role: active.role.unwrap_or(default),
            secret: active.secret_ref.as_ref().map(|secret| secret.name.clone()),
            requires_ping: engine == Engine::Redis && self.level >= level::FULL_SERVERS,
        })
    }
}

impl ActiveHealthCheckType {
    /// The database that the type logs in to.
    pub fn engine(self) -> Option<Engine> {
        match self {
            ActiveHealthCheckType::PostgreSQL => Some(Engine::PostgreSql),
            ActiveHealthCheckType::MySQL => Some(Engine::MySql),
            ActiveHealthCheckType::Galera => Some(Engine::Galera),
            ActiveHealthCheckType::Redis => Some(Engine::Redis),
            _ => None,
        }
    }
}
