//! Admits ACMEIssuers and ACMECertificates, decides who may order which names, and stores the leader's reports.

use std::sync::Arc;

use guideway_resources::kind::Kind;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{AcmeCertificate, AcmeChallengeType, AcmeIssuer};
use guideway_status::host::HostKey;

use super::batch::Batch;
use super::{State, subresources};
use crate::command::{AcmeReport, AcmeStatus};
use crate::outcome::Refusal;

/// Why an ACMECertificate cannot be ordered until the configuration changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcmeObstacle {
    /// The reason of the condition `Renewable`.
    pub reason: &'static str,
    /// The field, the rule and the remedy.
    pub message: String,
}

impl State {
    /// The ACMEIssuers, by name.
    pub fn acme_issuers(&self) -> impl Iterator<Item = &Arc<AcmeIssuer>> {
        self.list(Kind::AcmeIssuer, None, None)
            .filter_map(|object| match object {
                Object::AcmeIssuer(issuer) => Some(issuer),
                _ => None,
            })
    }

    /// The ACMECertificates, by namespace and name.
    pub fn acme_certificates(&self) -> impl Iterator<Item = &Arc<AcmeCertificate>> {
        self.list(Kind::AcmeCertificate, None, None)
            .filter_map(|object| match object {
                Object::AcmeCertificate(certificate) => Some(certificate),
                _ => None,
            })
    }

    /// The issuer from which a certificate may be ordered now. Every order asks again, so a withdrawn hostname is not renewed.
    ///
    /// # Errors
    /// If the configuration does not allow the order.
    pub fn acme_issuer_for(&self, certificate: &AcmeCertificate) -> Result<&Arc<AcmeIssuer>, AcmeObstacle> {
        let Some(Object::AcmeIssuer(issuer)) = self.get(&certificate.issuer()) else {
            return Err(AcmeObstacle {
                reason: "IssuerNotFound",
                message: format!(
                    "spec.issuerName: there is no {}; create it or correct the name",
                    certificate.issuer()
                ),
            });
        };
        self.acme_obstacle(certificate, issuer).map_or(Ok(issuer), Err)
    }

    /// The warning for writing a certificate `together` with other objects.
    pub(super) fn acme_warning(&self, certificate: &AcmeCertificate, together: &[&Object]) -> Option<String> {
        let mut after = self.clone();
        let inputs = together.iter().copied();
        for object in inputs.filter(|object| matches!(object.kind(), Kind::AcmeIssuer | Kind::ExposurePolicy)) {
            after.objects.insert(object.key(), object.clone());
        }
        let obstacle = after.acme_issuer_for(certificate).err()?;
        Some(format!("{}. Until then no certificate is ordered", obstacle.message))
    }

    fn acme_obstacle(&self, certificate: &AcmeCertificate, issuer: &AcmeIssuer) -> Option<AcmeObstacle> {
        let (namespace, names) = (&certificate.metadata.namespace, &certificate.spec.dns_names);
        let obstacle = |reason, message| Some(AcmeObstacle { reason, message });
        let policies = self.list(Kind::ExposurePolicy, Some(namespace), None);
        let grants = policies.filter_map(|object| match object {
            Object::ExposurePolicy(policy) => Some((&policy.metadata.name, policy.spec.hostnames.as_ref()?)),
            _ => None,
        });
        let mut is_granted = issuer.spec.trusted_namespaces.contains(namespace);
        for (policy, allowed) in grants {
            let allowed: Vec<HostKey> = allowed.iter().map(|own| HostKey::of(Some(own))).collect();
            let is_allowed = |name: &str| allowed.iter().any(|own| own.covers(&HostKey::of(Some(name))));
            if let Some(name) = names.iter().find(|name| !is_allowed(name)) {
                let message = format!(
                    "spec.dnsNames: ExposurePolicy {policy:?} does not allow {name} in this namespace; remove the name, or ask \
                     an administrator"
                );
                return obstacle("HostnameNotAllowed", message);
            }
            is_granted = true;
        }
        if !is_granted {
            let message = format!(
                "spec.dnsNames: no ExposurePolicy grants hostnames to namespace {namespace}; ask an administrator for one, or to \
                 add the namespace to spec.trustedNamespaces of {}",
                issuer.key()
            );
            return obstacle("HostnameNotAllowed", message);
        }
        let challenge_type = issuer.spec.solver.challenge_type;
        if let Some(name) = names.iter().find(|name| name.starts_with("*."))
            && challenge_type != AcmeChallengeType::Dns01
        {
            let message = format!(
                "spec.dnsNames: {name} needs DNS-01, and {} uses {challenge_type}; name another issuer",
                issuer.key()
            );
            return obstacle("WildcardNeedsDNS01", message);
        }
        let secret = certificate.secret();
        if self.get(&secret).is_some_and(|stored| !stored.is_acme_secret()) {
            let message =
                format!("spec.secretName: {secret} exists and is not from ACME; delete it, or use another name");
            return obstacle("SecretExists", message);
        }
        None
    }

    /// Checks a create.
    pub(super) fn admit_acme(&self, object: &Object) -> Result<(), Refusal> {
        let message = match object {
            Object::AcmeIssuer(_) if self.acme_issuers().count() >= AcmeIssuer::MAX => {
                format!("there may be at most {} ACMEIssuers; delete one", AcmeIssuer::MAX)
            }
            Object::AcmeCertificate(certificate) => {
                let namespace = &certificate.metadata.namespace;
                let siblings = || {
                    let all = self.acme_certificates();
                    all.filter(|other| other.metadata.namespace == *namespace)
                };
                if let Some(other) = siblings().find(|other| other.spec.secret_name == certificate.spec.secret_name) {
                    format!("spec.secretName: {} writes that Secret; use another name", other.key())
                } else if siblings().count() >= AcmeCertificate::MAX_PER_NAMESPACE
                    || self.acme_certificates().count() >= AcmeCertificate::MAX
                {
                    format!(
                        "there may be at most {} ACMECertificates in a namespace, and {} in the cluster; put several names in one",
                        AcmeCertificate::MAX_PER_NAMESPACE,
                        AcmeCertificate::MAX
                    )
                } else {
                    return Ok(());
                }
            }
            _ => return Ok(()),
        };
        let key = object.key();
        Err(Refusal::Forbidden { key, message })
    }

    /// Stores a status and its Secret together. The version precondition fences a deposed leader. Quotas do not apply, so that
    /// a full namespace keeps renewing.
    pub(super) fn report_acme(&mut self, batch: &mut Batch, report: AcmeReport) -> Result<(), Refusal> {
        let mut object = self.expect(&report.key, Some(report.expected), None)?.clone();
        let mut finished_order = None;
        let secrets = match (&mut object, report.status) {
            (Object::AcmeIssuer(issuer), AcmeStatus::Issuer(status)) => {
                Arc::make_mut(issuer).status = status;
                vec![issuer.account_secret()]
            }
            (Object::AcmeCertificate(certificate), AcmeStatus::Certificate(status)) => {
                finished_order = status.order.is_none().then(|| certificate.order_secret());
                Arc::make_mut(certificate).status = *status;
                vec![certificate.secret(), certificate.order_secret()]
            }
            _ => return Err(Refusal::NotFound(report.key)),
        };
        if let Some(secret) = report.secret {
            self.store_acme_secret(batch, secret, &secrets)?;
        }
        if let Some(key) = finished_order {
            self.remove_acme_secret(batch, &key);
        }
        self.put(batch, object);
        Ok(())
    }

    fn store_acme_secret(&mut self, batch: &mut Batch, secret: Object, allowed: &[ObjectKey]) -> Result<(), Refusal> {
        let key = secret.key();
        if !secret.is_acme_secret() || !allowed.contains(&key) {
            let message = "it is not a Secret of the reported object".to_owned();
            return Err(Refusal::Forbidden { key, message });
        }
        self.check_namespace(&key)?;
        let uid = secret.meta().uid.clone();
        if self.objects.contains_key(&key) {
            // The ciphertext is bound to the UID, which also keeps a user's Secret from being replaced.
            let replaced = subresources::with_main(self.expect(&key, None, Some(&uid))?, secret);
            self.put(batch, replaced);
        } else {
            self.insert_new(batch, secret, uid);
        }
        Ok(())
    }

    /// Deletes the private key of an order in progress, if the object that is being deleted has one.
    pub(super) fn abandon_acme_order(&mut self, batch: &mut Batch, key: &ObjectKey) {
        if let Some(Object::AcmeCertificate(certificate)) = self.objects.get(key) {
            let secret = certificate.order_secret();
            self.remove_acme_secret(batch, &secret);
        }
    }

    fn remove_acme_secret(&mut self, batch: &mut Batch, key: &ObjectKey) {
        if self.objects.get(key).is_some_and(Object::is_acme_secret) {
            self.remove(batch, key);
        }
    }
}
