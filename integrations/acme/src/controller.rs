//! Decides on the leader what each ACMEIssuer and ACMECertificate needs next, and starts a job for it.

mod budget;
mod jobs;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_resources::meta::{ConditionStatus, ObjectMeta};
use guideway_resources::resource::{AcmeCertificate, AcmeCertificateStatus, AcmeIssuer};
use guideway_resources::{Object, ObjectKey};
use guideway_state::State;
use tokio::time::{sleep, timeout};

use self::budget::Budget;
use self::jobs::{Jobs, RunningOrder};
use crate::issued::Issued;
use crate::order::Attempt;
use crate::order::solver::Solver;
use crate::schedule::{self, Verdict};
use crate::store::Store;
use crate::{Cluster, account, renewal_info};

/// The least pause between passes. It grows with their duration, so that many certificates take a bounded share of a core.
const MIN_PAUSE: Duration = Duration::from_millis(200);
/// The longest additional pause while the state is unchanged.
const QUIET_PAUSE: Duration = Duration::from_millis(800);

/// Registers accounts, and orders and renews certificates, while this node is the leader. Runs until it is dropped, which aborts
/// its tasks.
pub async fn run(cluster: Arc<dyn Cluster>) {
    let mut applied = cluster.watch();
    let mut term: Option<Term> = None;
    let mut pause = MIN_PAUSE;
    loop {
        sleep(pause).await;
        let is_used =
            |state: &State| state.acme_issuers().next().is_some() || state.acme_certificates().next().is_some();
        if is_used(&applied.borrow().state) || term.as_ref().is_some_and(|term| !term.jobs.is_empty()) {
            drop(timeout(QUIET_PAUSE, applied.changed()).await);
        } else {
            drop(applied.wait_for(|applied| is_used(&applied.state)).await);
        }
        let number = cluster.leader_term();
        term = term.filter(|term| Some(term.number) == number);
        // A new leader first applies what its predecessor has committed.
        if let Some(number) = number.filter(|_| term.is_none())
            && cluster.linearizable().await.is_some()
        {
            term = Some(Term::new(number, Arc::clone(&cluster)));
        }
        let start = Instant::now();
        if let Some(term) = &mut term {
            term.pass();
        }
        pause = MIN_PAUSE.max(start.elapsed() * 20);
    }
}

/// The leader's in-memory state for one Raft term.
struct Term {
    number: u64,
    store: Store,
    jobs: Jobs,
    budget: Budget,
    /// By ACMECertificate.
    cache: BTreeMap<ObjectKey, Cached>,
}

/// A cache entry for one version of a certificate's Secret.
struct Cached {
    version: u64,
    issued: Option<Arc<Issued>>,
    renewal_info_due: Instant,
}

impl Term {
    fn new(number: u64, cluster: Arc<dyn Cluster>) -> Term {
        Term {
            number,
            store: Store { cluster },
            jobs: Jobs::default(),
            budget: Budget::default(),
            cache: BTreeMap::new(),
        }
    }

    fn pass(&mut self) {
        self.budget.expire(Instant::now());
        for (key, interval) in self.jobs.reap() {
            if let Some(cached) = self.cache.get_mut(&key) {
                cached.renewal_info_due = Instant::now() + interval;
            }
        }
        // Read only now, so that it has what those jobs committed.
        let state = self.store.state();
        self.cache.retain(|key, _| state.get(key).is_some());
        self.jobs
            .cancel_outdated(&self.store, &state, |key| match state.get(key) {
                Some(Object::AcmeCertificate(certificate)) => {
                    let issuer = state.acme_issuer_for(certificate).ok()?;
                    Some(order_configuration(&state, certificate, issuer))
                }
                _ => None,
            });
        for issuer in state.acme_issuers() {
            self.reconcile_issuer(&state, issuer);
        }
        // Orders in progress come first, because their challenges are already being answered.
        let (resumed, others): (Vec<_>, Vec<_>) = state.acme_certificates().partition(|one| one.status.order.is_some());
        for certificate in resumed.into_iter().chain(others) {
            if self.jobs.can_start(&certificate.key()) {
                self.reconcile_certificate(&state, certificate);
            }
        }
    }

    fn reconcile_issuer(&mut self, state: &State, issuer: &Arc<AcmeIssuer>) {
        if is_registered(state, issuer) || !self.jobs.can_start(&issuer.key()) {
            return;
        }
        let configuration = account_configuration(state, issuer);
        if schedule::may_try(issuer.status.backoff.as_ref(), &configuration, self.store.now()) {
            let (key, store, issuer) = (issuer.key(), self.store.clone(), Arc::clone(issuer));
            let work = async move { account::register(&store, &issuer, configuration).await.map(|()| None) };
            self.jobs.start(key, None, Box::pin(work));
        }
    }

    fn reconcile_certificate(&mut self, state: &State, certificate: &Arc<AcmeCertificate>) {
        let (now, mut status) = (self.store.now(), certificate.status.clone());
        let (issued, issuer) = match self.issued(state, certificate) {
            Ok(issued) => (issued, usable_issuer(state, certificate)),
            Err(obstacle) => (None, Err(obstacle)),
        };
        let (mut renewal_info, mut queued) = (None, None);
        match &issuer {
            Ok(issuer) if schedule::is_due(certificate, issuer, issued.as_deref(), now) => {
                let configuration = order_configuration(state, certificate, issuer);
                // The error and the wait belong to the attempt with the earlier configuration.
                status.backoff.take_if(|backoff| backoff.configuration != configuration);
                let mut message = "its order waits for others to end";
                if schedule::may_try(status.backoff.as_ref(), &configuration, now)
                    && self.jobs.can_order(&certificate.key(), &certificate.spec.dns_names)
                {
                    if self.take_budget(certificate, issuer) {
                        let certificate = AcmeCertificate {
                            status,
                            ..AcmeCertificate::clone(certificate)
                        };
                        return self.start_order(&certificate, issuer, issued, configuration);
                    }
                    message = "its namespace has had its share of the issuer's orders for three hours";
                }
                if status.backoff.is_none() && status.order.is_none() {
                    queued = Some(Verdict(ConditionStatus::True, "Queued", message.to_owned()));
                }
            }
            Ok(issuer) => {
                (status.order, status.backoff) = (None, None);
                renewal_info = issued.clone().map(|issued| (Arc::clone(issuer), issued));
            }
            // The order survives a pending update of the account.
            Err(Verdict(ConditionStatus::Unknown, ..)) => {}
            Err(_) => status.order = None,
        }
        let status = schedule::complete(certificate, status, issued.as_deref(), issuer.err().or(queued), now);
        if status != certificate.status {
            return self.start_report(state, certificate, status);
        }
        let key = certificate.key();
        let is_due = (self.cache.get(&key)).is_some_and(|cached| cached.renewal_info_due <= Instant::now());
        if let Some((issuer, issued)) = renewal_info.filter(|_| is_due) {
            let (store, certificate) = (self.store.clone(), AcmeCertificate::clone(certificate));
            let work = async move {
                renewal_info::refresh(&store, certificate, &issuer, &issued)
                    .await
                    .map(Some)
            };
            self.jobs.start(key, None, Box::pin(work));
        }
    }

    /// Trusted namespaces are not limited, and an order that is resumed costs nothing.
    fn take_budget(&mut self, certificate: &AcmeCertificate, issuer: &AcmeIssuer) -> bool {
        let namespace = &certificate.metadata.namespace;
        certificate.status.order.is_some()
            || self.budget.take(&issuer.metadata.name, namespace, Instant::now())
            || issuer.spec.trusted_namespaces.contains(namespace)
    }

    fn start_order(
        &mut self,
        certificate: &AcmeCertificate,
        issuer: &Arc<AcmeIssuer>,
        issued: Option<Arc<Issued>>,
        configuration: String,
    ) {
        let order = RunningOrder {
            configuration: configuration.clone(),
            issuer: Arc::clone(issuer),
            names: certificate.spec.dns_names.clone(),
            challenges: Vec::new(),
        };
        let attempt = Attempt {
            store: self.store.clone(),
            certificate: certificate.clone(),
            issuer: Arc::clone(issuer),
            issued,
            configuration,
        };
        let work = async move { attempt.run().await.map(|()| None) };
        self.jobs.start(certificate.key(), Some(order), Box::pin(work));
    }

    /// Stores a status, after deleting the DNS records of an order that it abandons.
    fn start_report(&mut self, state: &State, certificate: &AcmeCertificate, status: AcmeCertificateStatus) {
        let abandoned = match (state.get(&certificate.issuer()), &certificate.status.order) {
            (Some(Object::AcmeIssuer(issuer)), Some(order)) if status.order.is_none() => {
                Some((Arc::clone(issuer), order.challenges.clone()))
            }
            _ => None,
        };
        let (key, store, mut certificate) = (certificate.key(), self.store.clone(), certificate.clone());
        let work = async move {
            if let Some((issuer, challenges)) = abandoned {
                let solver = Solver {
                    store: &store,
                    issuer: &issuer,
                };
                solver.clean_up(&challenges).await;
            }
            store.report_certificate(&mut certificate, status, None).await?;
            Ok(None)
        };
        self.jobs.start(key, None, Box::pin(work));
    }

    /// The certificate in the Secret. One that cannot be decrypted is not replaced, because the fault is this node's.
    fn issued(&mut self, state: &State, certificate: &AcmeCertificate) -> Result<Option<Arc<Issued>>, Verdict> {
        let (key, secret) = (certificate.key(), certificate.secret());
        let Some(stored) = state.get(&secret).filter(|stored| stored.is_acme_secret()) else {
            return Ok(None);
        };
        let version = stored.meta().resource_version;
        if let Some(cached) = self.cache.get(&key).filter(|cached| cached.version == version) {
            return Ok(cached.issued.clone());
        }
        let opened = self.store.open(state, &secret);
        let opened = opened.map_err(|error| Verdict(ConditionStatus::False, "SecretUnreadable", error.message()))?;
        let issued = opened.and_then(|secret| Issued::read(&secret).ok()).map(Arc::new);
        let cached = Cached {
            version,
            issued: issued.clone(),
            renewal_info_due: Instant::now(),
        };
        self.cache.insert(key, cached);
        Ok(issued)
    }
}

/// The issuer, or the condition `Renewable` that says why no order can start.
fn usable_issuer(state: &State, certificate: &AcmeCertificate) -> Result<Arc<AcmeIssuer>, Verdict> {
    let issuer = state.acme_issuer_for(certificate);
    let issuer = issuer.map_err(|obstacle| Verdict(ConditionStatus::False, obstacle.reason, obstacle.message))?;
    if is_registered(state, issuer) {
        return Ok(Arc::clone(issuer));
    }
    let key = issuer.key();
    Err(match &issuer.status.backoff {
        Some(backoff) if backoff.configuration == account_configuration(state, issuer) => {
            let message = format!("{key} is not registered: {}", backoff.last_error);
            Verdict(ConditionStatus::False, "IssuerNotReady", message)
        }
        _ => Verdict(
            ConditionStatus::Unknown,
            "Pending",
            format!("{key} is being registered"),
        ),
    })
}

/// The versions of the objects that the registration of an account depends on.
fn account_configuration(state: &State, issuer: &AcmeIssuer) -> String {
    let binding = issuer.spec.external_account_binding.as_ref();
    let secret = binding.and_then(|binding| state.get(&issuer.secret(&binding.secret_name)));
    configuration([Some(&issuer.metadata), secret.map(Object::meta)])
}

fn is_registered(state: &State, issuer: &AcmeIssuer) -> bool {
    let generation = issuer.metadata.generation;
    let mut conditions = issuer.status.conditions.iter();
    conditions.any(|ready| ready.status == ConditionStatus::True && ready.observed_generation == generation)
        && state.get(&issuer.account_secret()).is_some_and(Object::is_acme_secret)
}

fn order_configuration(state: &State, certificate: &AcmeCertificate, issuer: &AcmeIssuer) -> String {
    let rfc2136 = issuer.spec.solver.rfc2136.as_ref();
    let key = rfc2136.and_then(|rfc2136| state.get(&issuer.secret(&rfc2136.secret_name)));
    let account = state.get(&issuer.account_secret());
    configuration([
        Some(&certificate.metadata),
        Some(&issuer.metadata),
        key.map(Object::meta),
        account.map(Object::meta),
    ])
}

/// Changes with the spec or data of any of these objects, and not with their status or their encryption.
fn configuration<const N: usize>(objects: [Option<&ObjectMeta>; N]) -> String {
    let versions = objects.map(|meta| meta.map(|meta| format!("{}/{}", meta.uid.0, meta.generation)));
    schedule::fingerprint(versions.iter().map(|version| version.as_deref().unwrap_or_default()))
}
