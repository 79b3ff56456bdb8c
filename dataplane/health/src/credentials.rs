//! The contents of the Secrets that a check uses.

use std::collections::BTreeMap;

use guideway_plan::certificate::ServerCertificate;
use guideway_plan::health::{Data, SecretKey};

/// The decrypted values and the client certificate of one check. Not `Debug`, so that they reach no log.
#[derive(Default)]
pub struct Credentials {
    /// The values that probes send.
    pub values: BTreeMap<SecretKey, Vec<u8>>,
    /// The client certificate with its key.
    pub certificate: Option<ServerCertificate>,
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
