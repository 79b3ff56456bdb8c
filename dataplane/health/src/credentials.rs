//! The contents of the Secrets that a check uses.

use std::collections::BTreeMap;

use guideway_plan::health::{Data, SecretKey};
use guideway_plan::values::ServerCertificate;

use crate::probe::SaltedPasswords;

/// The decrypted values and the client certificate of one check. Not `Debug`, so that they reach no log.
#[derive(Default)]
pub struct Credentials {
    /// The values that probes send.
    pub values: BTreeMap<SecretKey, Vec<u8>>,
    /// The login of a database check.
    pub login: Login,
    /// The client certificate with its key.
    pub certificate: Option<ServerCertificate>,
}

/// A database user.
#[derive(Default)]
pub struct Login {
    /// Defaults to `guideway`, and for Redis to its default user.
    pub username: Option<String>,
    /// May be empty.
    pub password: Vec<u8>,
    /// Defaults to `postgres` for PostgreSQL, and to none for MySQL.
    pub database: Option<String>,
    /// The cache of the password's SCRAM hashes. It starts empty.
    pub salted_passwords: SaltedPasswords,
}

impl Login {
    pub(crate) fn user(&self) -> &str {
        self.username.as_deref().unwrap_or("guideway")
    }

    pub(crate) fn redis_user(&self) -> &str {
        self.username.as_deref().unwrap_or("default")
    }
}

impl Credentials {
    /// The bytes that `data` stands for.
    pub(crate) fn bytes<'a>(&'a self, data: &'a Data) -> &'a [u8] {
        match data {
            Data::Bytes(bytes) => bytes,
            Data::Secret(key) => self.values.get(key).map(Vec::as_slice).unwrap_or_default(),
        }
    }
}
