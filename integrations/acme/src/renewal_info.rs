//! Fetches renewal information (RFC 9773).

use std::time::Duration;

use guideway_resources::meta::Timestamp;
use guideway_resources::resource::{AcmeCertificate, AcmeIssuer, AcmeRenewalWindow};

use crate::error::AttemptError;
use crate::http::Https;
use crate::issued::Issued;
use crate::store::Store;
use crate::{account, schedule};

/// Bounds of the server's `Retry-After` (section 4.3.2).
const MIN_INTERVAL: Duration = Duration::from_secs(60);
const MAX_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The wait after an error, and for a server without renewal information.
const FALLBACK_INTERVAL: Duration = Duration::from_secs(3600);

/// Stores the suggested window, and returns when to ask again. Errors leave the schedule as it is.
pub(crate) async fn refresh(
    store: &Store,
    mut certificate: AcmeCertificate,
    issuer: &AcmeIssuer,
    issued: &Issued,
) -> Result<Duration, AttemptError> {
    let https = Https::new(&issuer.spec).await;
    let mut tries = 0;
    let (window, interval) = loop {
        match Box::pin(fetch(store, issuer, issued, &https)).await {
            Ok(Some(suggestion)) => break suggestion,
            Ok(None) => return Ok(FALLBACK_INTERVAL),
            Err(error) if error.should_retry(tries, &https.retry_after).await => tries += 1,
            Err(error) => {
                tracing::debug!(certificate = %certificate.key(), error = error.message(), "no renewal information");
                return Ok(FALLBACK_INTERVAL.max(Duration::from_secs(https.retry_after.seconds().into())));
            }
        }
    };
    if certificate.status.renewal_window != Some(window) {
        let mut status = certificate.status.clone();
        status.renewal_window = Some(window);
        let status = schedule::complete(&certificate, status, Some(issued), None, store.now());
        store.report_certificate(&mut certificate, status, None).await?;
    }
    Ok(interval.clamp(MIN_INTERVAL, MAX_INTERVAL))
}

async fn fetch(
    store: &Store,
    issuer: &AcmeIssuer,
    issued: &Issued,
    https: &Https,
) -> Result<Option<(AcmeRenewalWindow, Duration)>, AttemptError> {
    let Some(identifier) = &issued.identifier else {
        return Ok(None);
    };
    let account = account::load(store, issuer, https).await?;
    let (info, interval) = account.renewal_info(identifier).await?;
    let [start, end] = [info.suggested_window.start, info.suggested_window.end].map(|time| Timestamp {
        unix_seconds: time.unix_timestamp(),
    });
    // A stored time must have a four-digit year, and the server's may have any.
    let is_valid = 0 <= start.unix_seconds && start < end && end.unix_seconds < 1 << 36;
    Ok(is_valid.then_some((AcmeRenewalWindow { start, end }, interval)))
}
