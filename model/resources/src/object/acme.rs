//! The keys of ACMEIssuers and ACMECertificates, of their Secrets, and of the API's.

use super::{Object, ObjectKey};
use crate::kind::Kind;
use crate::resource::{AcmeCertificate, AcmeIssuer, ApiCertificate};

impl Object {
    /// The UID prefix of the Secrets that the ACME client writes. Users cannot choose a UID, so they cannot forge one.
    pub const ACME_UID_PREFIX: &'static str = "acme-";

    /// Whether this is a Secret that the ACME client created.
    pub fn is_acme_secret(&self) -> bool {
        self.kind() == Kind::Secret && self.meta().uid.0.starts_with(Object::ACME_UID_PREFIX)
    }
}

impl AcmeIssuer {
    /// Its own key.
    pub fn key(&self) -> ObjectKey {
        key(Kind::AcmeIssuer, "", self.metadata.name.clone())
    }

    /// The key of a Secret that it names.
    pub fn secret(&self, name: &str) -> ObjectKey {
        key(Kind::Secret, &self.spec.secret_namespace, name.to_owned())
    }

    /// The key of the Secret with its account key.
    pub fn account_secret(&self) -> ObjectKey {
        self.secret(&format!("acme-account-{}", self.metadata.name))
    }
}

impl AcmeCertificate {
    /// Its own key.
    pub fn key(&self) -> ObjectKey {
        let meta = &self.metadata;
        key(Kind::AcmeCertificate, &meta.namespace, meta.name.clone())
    }

    /// The key of its issuer.
    pub fn issuer(&self) -> ObjectKey {
        key(Kind::AcmeIssuer, "", self.spec.issuer_name.clone())
    }

    /// The key of the Secret with its certificate.
    pub fn secret(&self) -> ObjectKey {
        key(Kind::Secret, &self.metadata.namespace, self.spec.secret_name.clone())
    }

    /// The key of the Secret with the private key of the order in progress.
    pub fn order_secret(&self) -> ObjectKey {
        let meta = &self.metadata;
        key(Kind::Secret, &meta.namespace, format!("acme-order-{}", meta.uid.0))
    }
}

fn key(kind: Kind, namespace: &str, name: String) -> ObjectKey {
    ObjectKey {
        kind,
        namespace: namespace.to_owned(),
        name,
    }
}

impl ApiCertificate {
    /// The key of the Secret.
    pub fn secret(&self) -> ObjectKey {
        key(Kind::Secret, &self.namespace, self.secret_name.clone())
    }
}
