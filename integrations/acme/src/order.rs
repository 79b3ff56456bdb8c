//! One attempt to obtain a certificate. The server's status of the order decides the next step, so an attempt can start at any.
//!
//! ```text
//! new order ─> commit URL and key ─> pending ─> commit challenges ─> present ─> request validation ─> ready
//! ready ─> finalize ─> processing ─> valid ─> download ─> commit certificate
//! ```

mod authorization;
pub(crate) mod solver;

use std::sync::Arc;
use std::time::Duration;

use guideway_resources::Object;
use guideway_resources::resource::{AcmeCertificate, AcmeCertificateStatus, AcmeIssuer, AcmeOrder, Secret};
use instant_acme::{Account, Identifier, NewOrder, Order, OrderStatus, RetryPolicy};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};

use self::solver::Solver;
use crate::error::AttemptError;
use crate::http::Https;
use crate::issued::{Issued, Origin};
use crate::store::{Store, new_secret, text};
use crate::{account, schedule};

/// For validation, and again for issuance. An order that takes longer is resumed after the back-off.
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.3).timeout(Duration::from_secs(300));

pub(crate) struct Attempt {
    pub(crate) store: Store,
    /// With the status that was last committed.
    pub(crate) certificate: AcmeCertificate,
    pub(crate) issuer: Arc<AcmeIssuer>,
    /// The certificate that is served meanwhile.
    pub(crate) issued: Option<Arc<Issued>>,
    /// Identifies the configuration, for the back-off.
    pub(crate) configuration: String,
}

impl Attempt {
    /// Commits a certificate or a back-off. Fails only if it cannot commit.
    pub(crate) async fn run(mut self) -> Result<(), AttemptError> {
        let https = Https::new(&self.issuer.spec).await;
        let mut tries = 0;
        let error = loop {
            match Box::pin(self.obtain(&https)).await {
                Ok(()) => return Ok(()),
                Err(error @ AttemptError::Interrupted(_)) => return Err(error),
                Err(error) if error.should_retry(tries, &https.retry_after).await => tries += 1,
                Err(error) => break error,
            }
        };
        tracing::warn!(certificate = %self.certificate.key(), error = error.message(), "ACME order failed");
        self.clean_up().await;
        let mut status = self.certificate.status.clone();
        // The server may already have issued the certificate.
        status.order = status.order.filter(|_| error.is_transient());
        if let Some(order) = &mut status.order {
            order.challenges.clear();
        }
        let failure = (error.message(), https.retry_after.seconds());
        let (before, configuration) = (status.backoff.as_ref(), self.configuration.clone());
        status.backoff = Some(schedule::back_off(
            before,
            &self.issuer,
            failure,
            configuration,
            (self.store.now(), self.issued.as_ref().map(|issued| issued.not_after)),
        ));
        self.commit(status, None).await
    }

    async fn obtain(&mut self, https: &Https) -> Result<(), AttemptError> {
        let account = account::load(&self.store, &self.issuer, https).await?;
        let (mut order, key) = match self.resume(&account).await? {
            Some(resumed) => resumed,
            None => self.create(&account).await?,
        };
        let mut caveat = None;
        if order.state().status == OrderStatus::Pending {
            caveat = self.present(&mut order).await?;
            authorization::request_validation(&mut order, self.issuer.spec.solver.challenge_type).await?;
            https.retry_after.wait().await.map_err(instant_acme::Error::from)?;
            let polled = order.poll_ready(&POLLING).await;
            if order.state().status != OrderStatus::Invalid {
                polled?;
            }
        }
        if order.state().status == OrderStatus::Invalid {
            // The authorizations that were read before do not have the error.
            let mut order = account.order(order.url().to_owned()).await?;
            return Err(authorization::failure(&mut order, caveat).await);
        }
        if order.state().status == OrderStatus::Ready {
            let mut request = CertificateParams::new(self.certificate.spec.dns_names.clone())?;
            request.distinguished_name = DistinguishedName::new();
            let request = request.serialize_request(&key)?;
            order.finalize_csr(request.der()).await?;
            https.retry_after.wait().await.map_err(instant_acme::Error::from)?;
        }
        let chain = order.poll_certificate(&POLLING).await?;
        self.clean_up().await;
        self.install(&chain, &key).await
    }

    /// The stored order, if it is for the same request and its key is still there.
    async fn resume(&self, account: &Account) -> Result<Option<(Order, KeyPair)>, AttemptError> {
        let stored = self.certificate.status.order.as_ref();
        let is_usable =
            |order: &&AcmeOrder| order.request == self.request(account) && schedule::is_recent(order, self.store.now());
        let Some(stored) = stored.filter(is_usable) else {
            return Ok(None);
        };
        let secret = self.store.open(&self.store.state(), &self.certificate.order_secret())?;
        let pem = secret.as_ref().and_then(|secret| text(secret, Secret::TLS_PRIVATE_KEY));
        let Some(key) = pem.and_then(|pem| KeyPair::from_pem(pem).ok()) else {
            return Ok(None);
        };
        tracing::info!(certificate = %self.certificate.key(), order = stored.url, "resuming an ACME order");
        Ok(Some((account.order(stored.url.clone()).await?, key)))
    }

    /// Creates an order, and commits it with the key that it will certify.
    async fn create(&mut self, account: &Account) -> Result<(Order, KeyPair), AttemptError> {
        self.clean_up().await;
        let key = KeyPair::generate()?;
        let pem = key.serialize_pem();
        let secret = new_secret(Secret::OPAQUE, &[(Secret::TLS_PRIVATE_KEY, pem.as_bytes())]);
        let secret = self.store.seal(&self.certificate.order_secret(), secret)?;
        let order = self.new_order(account).await?;
        let mut status = self.certificate.status.clone();
        status.order = Some(AcmeOrder {
            url: order.url().to_owned(),
            start_time: self.store.now(),
            request: self.request(account),
            challenges: Vec::new(),
        });
        self.commit(status, Some(secret)).await?;
        Ok((order, key))
    }

    async fn new_order(&self, account: &Account) -> Result<Order, AttemptError> {
        let names = self.certificate.spec.dns_names.iter();
        let identifiers: Vec<Identifier> = names.cloned().map(Identifier::Dns).collect();
        let request = || match &self.issuer.spec.profile {
            Some(profile) => NewOrder::new(&identifiers).profile(profile),
            None => NewOrder::new(&identifiers),
        };
        let previous = (self.issued.as_ref()).filter(|issued| issued.origin.server == self.issuer.spec.server);
        if let Some(identifier) = previous.and_then(|issued| issued.identifier.clone()) {
            // Naming the predecessor exempts a renewal from rate limits. A server may not know it, or have seen it replaced.
            let replacing = account.new_order(&request().replaces(identifier)).await;
            match replacing.map_err(AttemptError::from) {
                Err(error) if !error.is_problem("rateLimited") && !error.is_problem("badNonce") => {
                    tracing::debug!(
                        error = error.message(),
                        "ordering without naming the replaced certificate"
                    );
                }
                result => return result,
            }
        }
        Ok(account.new_order(&request()).await?)
    }

    /// Commits the challenges, and waits until they can be validated.
    async fn present(&mut self, order: &mut Order) -> Result<Option<String>, AttemptError> {
        let names = &self.certificate.spec.dns_names;
        let challenges = authorization::challenges(order, names, &self.issuer.spec.solver).await?;
        let mut status = self.certificate.status.clone();
        // A resumed order keeps those that are already valid, whose records must still be deleted.
        if let Some(stored) = &mut status.order
            && !challenges.iter().all(|challenge| stored.challenges.contains(challenge))
        {
            self.clean_up().await;
            stored.challenges.clone_from(&challenges);
            self.commit(status, None).await?;
        }
        self.solver().present(&challenges).await
    }

    /// Replaces the served certificate, but only with a usable one.
    async fn install(&mut self, chain: &str, key: &KeyPair) -> Result<(), AttemptError> {
        let now = self.store.now();
        let ordered = self
            .certificate
            .status
            .order
            .as_ref()
            .map_or(now, |order| order.start_time);
        let secret = Origin::new(&self.certificate, &self.issuer, ordered).secret(chain, &key.serialize_pem());
        let unusable = |problem| AttemptError::Protocol(format!("issued an unusable certificate: {problem}"));
        let issued = Issued::read(&secret).map_err(unusable)?;
        if let Some(name) = issued.missing(&self.certificate.spec.dns_names) {
            return Err(unusable(format!("it lacks {name}")));
        }
        if issued.not_after <= now {
            return Err(unusable(format!(
                "it expired at {}; check the clocks",
                issued.not_after
            )));
        }
        let secret = self.store.seal(&self.certificate.secret(), secret)?;
        let (serial_number, not_after) = (issued.serial_number.clone(), issued.not_after);
        self.issued = Some(Arc::new(issued));
        self.commit(AcmeCertificateStatus::default(), Some(secret)).await?;
        tracing::info!(certificate = %self.certificate.key(), serial_number, %not_after, "ACME certificate issued");
        Ok(())
    }

    async fn commit(&mut self, status: AcmeCertificateStatus, secret: Option<Object>) -> Result<(), AttemptError> {
        let status = schedule::complete(
            &self.certificate,
            status,
            self.issued.as_deref(),
            None,
            self.store.now(),
        );
        self.store
            .report_certificate(&mut self.certificate, status, secret)
            .await
    }

    async fn clean_up(&self) {
        if let Some(order) = &self.certificate.status.order {
            self.solver().clean_up(&order.challenges).await;
        }
    }

    fn solver(&self) -> Solver<'_> {
        Solver {
            store: &self.store,
            issuer: &self.issuer,
        }
    }

    fn request(&self, account: &Account) -> String {
        let origin = Origin::new(&self.certificate, &self.issuer, self.store.now());
        schedule::fingerprint([
            account.id(),
            &origin.names,
            origin.profile.as_deref().unwrap_or_default(),
        ])
    }
}
