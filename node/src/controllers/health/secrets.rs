//! Reads the Secrets of health checks for the prober.
//!
//! A probe sends a value to an address that the check's author chooses. So it reads values only from Secrets of the type
//! `guideway.dev/health-check`; otherwise the right to write a Backend would reveal every Secret of its namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use guideway_health::{Credentials, Login, Prober};
use guideway_plan::health::{Check, SecretScope};
use guideway_resources::meta::Uid;
use guideway_resources::resource::Secret;
use guideway_resources::sealing::{self, Sealer};
use guideway_resources::{Kind, Object, ObjectKey, certificate, mirror};
use guideway_state::State;

/// The checks that use Secrets, and the versions that the prober has.
#[derive(Default)]
pub(super) struct Secrets {
    checks: BTreeSet<Arc<Check>>,
    /// The version of each Secret in `checks`; `None` if they must be read.
    versions: Option<Vec<Option<(Uid, u64)>>>,
}

impl Secrets {
    /// Takes the checks from a state whose targets have changed.
    pub(super) fn follow_checks(&mut self, state: &State) {
        let checks = state.check_targets().map(|watched| &watched.check);
        let checks = checks
            .filter(|check| check.options.secrets.is_some())
            .cloned()
            .collect();
        if checks != self.checks {
            (self.checks, self.versions) = (checks, None);
        }
    }

    /// Updates the prober's credentials if a check or a Secret has changed.
    pub(super) fn update(&mut self, state: &State, sealer: &dyn Sealer, prober: &Prober) {
        let keys = self.checks.iter().flat_map(|check| keys_of(check));
        let versions = keys.map(|key| {
            state
                .get(&key)
                .map(Object::meta)
                .map(|meta| (meta.uid.clone(), meta.resource_version))
        });
        let versions = Some(versions.collect());
        if versions == self.versions {
            return;
        }
        let mut reader = Reader {
            state,
            sealer,
            lacks_key: false,
        };
        let read = self
            .checks
            .iter()
            .map(|check| (Arc::clone(check), reader.credentials(check).map(Arc::new)));
        prober.set_credentials(read.collect::<BTreeMap<_, _>>());
        // During a key rotation, the key may arrive after the Secret.
        self.versions = versions.filter(|_| !reader.lacks_key);
    }
}

fn keys_of(check: &Check) -> Vec<ObjectKey> {
    let names = check.secret_keys().into_iter().map(|key| &key.name);
    let names = names
        .chain(&check.options.client_certificate)
        .chain(check.login_secret());
    names
        .filter_map(|name| Some(key(check.options.secrets.as_ref()?, name)))
        .collect()
}

fn key(scope: &SecretScope, name: &str) -> ObjectKey {
    ObjectKey {
        kind: Kind::Secret,
        namespace: scope.namespace.clone(),
        name: name.to_owned(),
    }
}

/// A value that comes from a file ends with a line break, which is no part of it.
fn login(secret: &Secret) -> Result<Login, &'static str> {
    let text = |key: &str| {
        let value = secret.data.get(key).map(|value| str::from_utf8(&value.0)).transpose();
        let value = value.map_err(|_| "must have UTF-8 text in its keys username, password and database")?;
        Ok::<_, &str>(value.map(|value| {
            value
                .trim_start_matches('\u{feff}')
                .trim_end_matches(['\r', '\n'])
                .to_owned()
        }))
    };
    Ok(Login {
        username: text("username")?,
        password: text("password")?.ok_or("has no key password")?.into_bytes(),
        database: text("database")?,
        ..Login::default()
    })
}

struct Reader<'a> {
    state: &'a State,
    sealer: &'a dyn Sealer,
    /// Whether a Secret could not be decrypted.
    lacks_key: bool,
}

impl Reader<'_> {
    /// The error becomes the reason of a vote, and contains no secret data.
    fn credentials(&mut self, check: &Check) -> Result<Credentials, String> {
        let mut credentials = Credentials::default();
        let Some(scope) = &check.options.secrets else {
            return Ok(credentials);
        };
        for wanted in check.secret_keys() {
            let (secret, name) = (self.open_for_probes(scope, &wanted.name)?, &wanted.name);
            let value = secret.data.get(&wanted.key);
            let value = value.ok_or_else(|| format!("Secret {name} has no key {}", wanted.key))?;
            credentials.values.insert(wanted.clone(), value.0.clone());
        }
        if let Some(name) = check.login_secret() {
            credentials.login =
                login(&self.open_for_probes(scope, name)?).map_err(|fault| format!("Secret {name} {fault}"))?;
        }
        if let Some(name) = &check.options.client_certificate {
            let certificate = certificate::of_secret(&self.open(scope, name)?);
            credentials.certificate = Some(certificate.map_err(|fault| format!("Secret {name}: {fault}"))?);
        }
        Ok(credentials)
    }

    fn open_for_probes(&mut self, scope: &SecretScope, name: &str) -> Result<Secret, String> {
        let secret = self.open(scope, name)?;
        match secret.secret_type == Secret::HEALTH_CHECK {
            true => Ok(secret),
            false => Err(format!(
                "Secret {name} must have the type {} to be sent in probes",
                Secret::HEALTH_CHECK
            )),
        }
    }

    fn open(&mut self, scope: &SecretScope, name: &str) -> Result<Secret, String> {
        let secret = self.state.certificate_in_force(&key(scope, name));
        let secret = secret.ok_or_else(|| format!("Secret {name} does not exist in namespace {}", scope.namespace))?;
        if mirror::source_of(&secret.metadata) != scope.source.as_deref() {
            return Err(format!("Secret {name}: {}", mirror::OTHER_SOURCE));
        }
        sealing::open(secret, self.sealer).map_err(|error| {
            self.lacks_key = true;
            error.to_string()
        })
    }
}
