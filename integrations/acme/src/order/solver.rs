//! Makes challenges answerable before the ACME server is told, and removes their DNS records afterwards.

use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use guideway_resources::resource::{AcmeChallenge, AcmeChallengeType, AcmeIssuer};
use tokio::time::sleep;

use crate::Readiness;
use crate::dns::{Change, TxtRecord};
use crate::error::AttemptError;
use crate::store::{Store, secret_error};

const NODE_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Long enough for the cluster to notice that a silent node is down.
const NODE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a node may fail to bind a port. During an in-place upgrade the old process still has it.
const BIND_TIMEOUT: Duration = Duration::from_secs(10);
const DNS_POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) struct Solver<'a> {
    pub(crate) store: &'a Store,
    pub(crate) issuer: &'a AcmeIssuer,
}

impl Solver<'_> {
    /// Returns once the committed challenges can be validated, with what may still go wrong. Idempotent.
    pub(super) async fn present(&self, challenges: &[AcmeChallenge]) -> Result<Option<String>, AttemptError> {
        let solver = &self.issuer.spec.solver;
        if solver.challenge_type != AcmeChallengeType::Dns01 {
            return self.await_nodes(challenges).await;
        }
        let records = records(challenges);
        for record in &records {
            self.change(Change::Add, record).await?;
        }
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        for record in &records {
            for server in &solver.nameservers {
                while let Err(error) = record.check(*server).await {
                    if Instant::now() >= deadline {
                        return Err(error.into());
                    }
                    sleep(DNS_POLL_INTERVAL).await;
                }
            }
        }
        sleep(solver.propagation_delay()).await;
        Ok(None)
    }

    /// Deletes DNS records. A record that stays does no harm, so an error is only logged.
    pub(crate) async fn clean_up(&self, challenges: &[AcmeChallenge]) {
        for record in records(challenges) {
            if let Err(error) = self.change(Change::Delete, &record).await {
                let (record, error) = (record.name.as_str(), error.message());
                tracing::warn!(record, error, "failed to delete the TXT record of an ACME challenge");
            }
        }
    }

    async fn await_nodes(&self, challenges: &[AcmeChallenge]) -> Result<Option<String>, AttemptError> {
        let start = Instant::now();
        loop {
            let (problem, timeout) = match self.store.cluster.readiness(challenges).await {
                Readiness::Ready { caveat } => return Ok(caveat),
                Readiness::Pending(problem) => (problem, NODE_TIMEOUT),
                Readiness::Failed(problem) => (problem, BIND_TIMEOUT),
            };
            if start.elapsed() >= timeout {
                return Err(AttemptError::NotServed(problem));
            }
            sleep(NODE_POLL_INTERVAL).await;
        }
    }

    async fn change(&self, change: Change, record: &TxtRecord) -> Result<(), AttemptError> {
        let solver = &self.issuer.spec.solver;
        if let Some(rfc2136) = &solver.rfc2136 {
            let secret = self.issuer.secret(&rfc2136.secret_name);
            let key = STANDARD.decode(self.store.shared_key(&secret)?);
            let key = key.map_err(|_| secret_error(&secret, &"data[secret] must be the base64 TSIG key"))?;
            let now = self.store.cluster.time().0 / 1000;
            Box::pin(record.update(change, rfc2136, key, now)).await?;
        } else if let Some(name) = &solver.hook {
            let verb = if change == Change::Add { "present" } else { "cleanup" };
            let called = self.store.cluster.run_hook(name, [verb, &record.name, &record.value]);
            called.await.map_err(|problem| AttemptError::Hook {
                name: name.clone(),
                problem,
            })?;
        }
        Ok(())
    }
}

/// RFC 8555, section 8.4.
fn records(challenges: &[AcmeChallenge]) -> Vec<TxtRecord> {
    let dns = (challenges.iter()).filter(|challenge| challenge.challenge_type == AcmeChallengeType::Dns01);
    let records = dns.map(|challenge| TxtRecord {
        name: format!("_acme-challenge.{}.", challenge.dns_name),
        value: URL_SAFE_NO_PAD.encode(digest(&SHA256, challenge.key_authorization.as_bytes())),
    });
    records.collect()
}
