//! Registers an issuer's account, and loads it from its Secret.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use guideway_resources::meta::ConditionStatus;
use guideway_resources::resource::{AcmeCertificate, AcmeIssuer, AcmeIssuerStatus, Secret};
use guideway_resources::{Kind, Object, ObjectKey};
use instant_acme::{Account, ExternalAccountKey, NewAccount};
use rustls_pki_types::PrivatePkcs8KeyDer;

use crate::error::AttemptError;
use crate::http::Https;
use crate::schedule::{self, Verdict};
use crate::store::{Store, new_secret, secret_error, text};

/// Keys of the account's Secret: the directory's URL, the account's URL, and its PKCS #8 key.
const SERVER: &str = "server";
const URL: &str = "url";
const KEY: &str = "key.der";

/// The registered account of an issuer.
pub(crate) async fn load(store: &Store, issuer: &AcmeIssuer, https: &Https) -> Result<Account, AttemptError> {
    let account = find(store, issuer, https).await?;
    account.ok_or_else(|| secret_error(&issuer.account_secret(), &"it has no account of this server; delete it"))
}

/// Registers or updates the account, and reports the result.
pub(crate) async fn register(store: &Store, issuer: &AcmeIssuer, configuration: String) -> Result<(), AttemptError> {
    let https = Https::new(&issuer.spec).await;
    let mut tries = 0;
    let result = loop {
        match Box::pin(try_register(store, issuer, &https)).await {
            Err(error) if error.should_retry(tries, &https.retry_after).await => tries += 1,
            result => break result,
        }
    };
    let (name, now) = (&issuer.metadata.name, store.now());
    let mut status = issuer.status.clone();
    let (verdict, secret) = match result {
        Ok((account_url, secret)) => {
            tracing::info!(issuer = name, account_url, "ACME account is registered");
            status = AcmeIssuerStatus {
                account_url,
                ..AcmeIssuerStatus::default()
            };
            let message = "the account is registered".to_owned();
            (Verdict(ConditionStatus::True, "Registered", message), secret)
        }
        Err(error) => {
            tracing::warn!(
                issuer = name,
                error = error.message(),
                "failed to register an ACME account"
            );
            let failure = (error.message(), https.retry_after.seconds());
            let backoff = schedule::back_off(status.backoff.as_ref(), issuer, failure, configuration, (now, None));
            let verdict = schedule::failed("RegistrationFailed", &backoff);
            status.backoff = Some(backoff);
            (verdict, None)
        }
    };
    let (before, generation) = (&issuer.status.conditions, issuer.metadata.generation);
    status.conditions = vec![verdict.condition(AcmeCertificate::READY, before, generation, now)];
    store.report_issuer(issuer, status, secret).await
}

/// Returns the account's URL, and its Secret if it is new.
async fn try_register(
    store: &Store,
    issuer: &AcmeIssuer,
    https: &Https,
) -> Result<(String, Option<Object>), AttemptError> {
    check_storable(store, &issuer.account_secret())?;
    let contact = issuer.spec.email.as_ref().map(|email| format!("mailto:{email}"));
    let contacts: Vec<&str> = contact.as_deref().into_iter().collect();
    if let Some(account) = find(store, issuer, https).await? {
        match account.update_contacts(&contacts).await.map_err(AttemptError::from) {
            Ok(()) => return Ok((account.id().to_owned(), None)),
            Err(error) if error.is_problem("accountDoesNotExist") => {}
            Err(error) => return Err(error),
        }
    }
    let binding = external_key(store, issuer)?;
    let request = NewAccount {
        contact: &contacts,
        terms_of_service_agreed: issuer.spec.terms_of_service_agreed,
        only_return_existing: false,
    };
    let builder = Account::builder_with_http(Box::new(https.clone()));
    let server = &issuer.spec.server;
    let (account, credentials) = builder.create(&request, server.clone(), binding.as_ref()).await?;
    let data = [
        (SERVER, server.as_bytes()),
        (URL, account.id().as_bytes()),
        (KEY, credentials.private_key().secret_pkcs8_der()),
    ];
    let secret = store.seal(&issuer.account_secret(), new_secret(Secret::OPAQUE, &data))?;
    Ok((account.id().to_owned(), Some(secret)))
}

/// Comes before the registration, because many external account keys work only once.
fn check_storable(store: &Store, key: &ObjectKey) -> Result<(), AttemptError> {
    let state = store.state();
    let namespace = ObjectKey {
        kind: Kind::Namespace,
        namespace: String::new(),
        name: key.namespace.clone(),
    };
    if state.get(&namespace).is_none() {
        let problem = "its namespace does not exist; create it or correct spec.secretNamespace";
        return Err(secret_error(key, &problem));
    }
    if state.get(key).is_some_and(|stored| !stored.is_acme_secret()) {
        return Err(secret_error(key, &"it exists and is not from ACME; delete it"));
    }
    Ok(())
}

async fn find(store: &Store, issuer: &AcmeIssuer, https: &Https) -> Result<Option<Account>, AttemptError> {
    let secret = store.open(&store.state(), &issuer.account_secret())?;
    let secret = secret.filter(|secret| text(secret, SERVER) == Some(issuer.spec.server.as_str()));
    let Some((url, key)) = (secret.as_ref()).and_then(|secret| text(secret, URL).zip(secret.data.get(KEY))) else {
        return Ok(None);
    };
    let builder = Account::builder_with_http(Box::new(https.clone()));
    let key = PrivatePkcs8KeyDer::from(key.0.as_slice());
    let account = builder.from_parts(url.to_owned(), key, issuer.spec.server.clone());
    Ok(Some(account.await?))
}

fn external_key(store: &Store, issuer: &AcmeIssuer) -> Result<Option<ExternalAccountKey>, AttemptError> {
    let Some(binding) = &issuer.spec.external_account_binding else {
        return Ok(None);
    };
    let key = issuer.secret(&binding.secret_name);
    // Certificate authorities hand the key out in either alphabet, with or without padding.
    let encoded = store.shared_key(&key)?.replace('+', "-").replace('/', "_");
    let bytes = URL_SAFE_NO_PAD.decode(encoded.trim_end_matches('='));
    let bytes = bytes.map_err(|_| secret_error(&key, &"data[secret] must be the base64url HMAC key"))?;
    Ok(Some(ExternalAccountKey::new(binding.key_id.clone(), &bytes)))
}
