//! Reads and writes the ACME client's objects and Secrets in the replicated state.

use std::collections::BTreeMap;
use std::sync::Arc;

use guideway_resources::meta::{Timestamp, Uid};
use guideway_resources::resource::{
    AcmeCertificate, AcmeCertificateStatus, AcmeIssuer, AcmeIssuerStatus, Blob, Secret,
};
use guideway_resources::{Object, ObjectKey, sealing};
use guideway_state::command::{AcmeReport, AcmeStatus};
use guideway_state::{Command, Outcome, State};
use uuid::Uuid;

use crate::Cluster;
use crate::error::AttemptError;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) cluster: Arc<dyn Cluster>,
}

impl Store {
    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.cluster.watch().borrow().state)
    }

    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::from(self.cluster.time())
    }

    /// Decrypts a Secret; `None` if there is none.
    pub(crate) fn open(&self, state: &State, key: &ObjectKey) -> Result<Option<Secret>, AttemptError> {
        let Some(Object::Secret(secret)) = state.get(key) else {
            return Ok(None);
        };
        let opened = sealing::open(secret, self.cluster.sealer());
        opened.map(Some).map_err(|error| secret_error(key, &error))
    }

    /// The text under `secret` in a Secret that an issuer names.
    pub(crate) fn shared_key(&self, key: &ObjectKey) -> Result<String, AttemptError> {
        let secret = self.open(&self.state(), key)?;
        let secret = secret.ok_or_else(|| secret_error(key, &"it does not exist; create it or correct secretName"))?;
        let text = text(&secret, AcmeIssuer::SECRET_KEY).map(|text| text.trim().to_owned());
        let text = text.filter(|text| !text.is_empty());
        text.ok_or_else(|| secret_error(key, &"data[secret] is not set; put the key there"))
    }

    /// Encrypts a new version of a Secret. It keeps the labels of the stored one.
    pub(crate) fn seal(&self, key: &ObjectKey, mut secret: Secret) -> Result<Object, AttemptError> {
        let state = self.state();
        let stored = match state.get(key) {
            Some(object @ Object::Secret(stored)) if object.is_acme_secret() => Some(stored.as_ref()),
            Some(_) => return Err(secret_error(key, &"it exists and is not from ACME; delete it")),
            None => None,
        };
        let meta = &mut secret.metadata;
        (meta.namespace, meta.name) = (key.namespace.clone(), key.name.clone());
        meta.uid = match stored {
            Some(stored) => stored.metadata.uid.clone(),
            None => Uid(format!("{}{}", Object::ACME_UID_PREFIX, Uuid::new_v4())),
        };
        meta.labels = stored.map(|stored| stored.metadata.labels.clone()).unwrap_or_default();
        let uid = meta.uid.clone();
        let sealed = sealing::seal(secret, &uid, stored, self.cluster.sealer());
        let sealed = sealed.map_err(|error| secret_error(key, &error))?;
        Ok(Object::Secret(Arc::new(sealed)))
    }

    /// Stores an issuer's status, unless it has changed since it was read.
    pub(crate) async fn report_issuer(
        &self,
        read: &AcmeIssuer,
        status: AcmeIssuerStatus,
        secret: Option<Object>,
    ) -> Result<(), AttemptError> {
        let expected = match self.state().get(&read.key()) {
            Some(Object::AcmeIssuer(now))
                if (&now.metadata.uid, &now.spec, &now.status) == (&read.metadata.uid, &read.spec, &read.status) =>
            {
                now.metadata.resource_version
            }
            _ => read.metadata.resource_version,
        };
        let status = AcmeStatus::Issuer(status);
        self.report(read.key(), expected, status, secret).await
    }

    /// Stores a certificate's status, unless more than its metadata has changed since it was read.
    pub(crate) async fn report_certificate(
        &self,
        read: &mut AcmeCertificate,
        status: AcmeCertificateStatus,
        secret: Option<Object>,
    ) -> Result<(), AttemptError> {
        let expected = match self.state().get(&read.key()) {
            Some(Object::AcmeCertificate(now))
                if (&now.metadata.uid, &now.spec, &now.status) == (&read.metadata.uid, &read.spec, &read.status) =>
            {
                now.metadata.resource_version
            }
            _ => read.metadata.resource_version,
        };
        let reported = AcmeStatus::Certificate(Box::new(status.clone()));
        self.report(read.key(), expected, reported, secret).await?;
        read.status = status;
        Ok(())
    }

    async fn report(
        &self,
        key: ObjectKey,
        expected: u64,
        status: AcmeStatus,
        secret: Option<Object>,
    ) -> Result<(), AttemptError> {
        let report = AcmeReport {
            key,
            expected,
            status,
            secret,
        };
        match self.cluster.propose(Command::ReportAcme(Box::new(report))).await {
            Ok(Outcome::Refused(refusal)) => Err(AttemptError::Interrupted(refusal.to_string())),
            Ok(_) => Ok(()),
            Err(error) => Err(AttemptError::Interrupted(error)),
        }
    }
}

/// A plaintext Secret without metadata.
pub(crate) fn new_secret(secret_type: &str, data: &[(&str, &[u8])]) -> Secret {
    let entries = data
        .iter()
        .map(|(key, bytes)| ((*key).to_owned(), Blob(bytes.to_vec())));
    Secret {
        data: entries.collect::<BTreeMap<_, _>>(),
        secret_type: secret_type.to_owned(),
        ..Secret::default()
    }
}

pub(crate) fn text<'a>(secret: &'a Secret, key: &str) -> Option<&'a str> {
    std::str::from_utf8(&secret.data.get(key)?.0).ok()
}

pub(crate) fn secret_error(key: &ObjectKey, problem: &dyn std::fmt::Display) -> AttemptError {
    AttemptError::Secret {
        key: key.clone(),
        problem: problem.to_string(),
    }
}
