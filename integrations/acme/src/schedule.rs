//! When to order, when to try again, and the status that follows. Pure: the time is a parameter.

use aws_lc_rs::digest::{SHA256, digest};
use guideway_resources::meta::{Condition, ConditionStatus, Timestamp};
use guideway_resources::resource::{
    AcmeBackoff, AcmeCertificate, AcmeCertificateStatus, AcmeIssuer, AcmeOrder, AcmeRenewalWindow,
};

use crate::issued::{Issued, Origin};

const HOUR: i64 = 3600;
/// The back-off stops doubling here.
const MAX_BACKOFF_SECONDS: i64 = 6 * HOUR;
/// Bounds the back-off as a certificate nears its expiry, and after it. CAs allow about five failed validations an hour.
const MIN_CAP_SECONDS: i64 = HOUR / 4;
/// An older order is not resumed, and its challenges are not answered.
const MAX_ORDER_SECONDS: i64 = 2 * HOUR;

/// Status, reason and message of a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict(pub(crate) ConditionStatus, pub(crate) &'static str, pub(crate) String);

impl Verdict {
    /// Keeps the transition time of the condition in `before` if its status is the same.
    pub(crate) fn condition(self, name: &str, before: &[Condition], generation: i64, now: Timestamp) -> Condition {
        let Verdict(status, reason, message) = self;
        let same = (before.iter()).find(|before| before.condition_type == name && before.status == status);
        Condition {
            condition_type: name.to_owned(),
            status,
            observed_generation: generation,
            last_transition_time: same.map_or(now, |same| same.last_transition_time),
            reason: reason.to_owned(),
            message,
        }
    }
}

/// Whether an order is young enough to be resumed, and to have its challenges answered.
pub fn is_recent(order: &AcmeOrder, now: Timestamp) -> bool {
    now.unix_seconds - order.start_time.unix_seconds < MAX_ORDER_SECONDS
}

/// A short digest of some texts.
pub(crate) fn fingerprint<'a>(parts: impl IntoIterator<Item = &'a str>) -> String {
    let joined = parts.into_iter().collect::<Vec<_>>().join("\0");
    hex::encode(&digest(&SHA256, joined.as_bytes()).as_ref()[..8])
}

/// Whether the Secret lacks the wanted certificate, or it is time to renew it.
pub(crate) fn is_due(
    certificate: &AcmeCertificate,
    issuer: &AcmeIssuer,
    issued: Option<&Issued>,
    now: Timestamp,
) -> bool {
    issued.is_none_or(|issued| {
        issued.origin != Origin::new(certificate, issuer, issued.origin.ordered)
            || issued.missing(&certificate.spec.dns_names).is_some()
            || renewal_time(certificate, window(&certificate.status, issued), issued) <= now
    })
}

/// Whether an attempt may start.
pub(crate) fn may_try(backoff: Option<&AcmeBackoff>, configuration: &str, now: Timestamp) -> bool {
    backoff.is_none_or(|backoff| backoff.configuration != configuration || backoff.next_attempt_time <= now)
}

/// The back-off after one more failure, which comes with the seconds of the server's `Retry-After`. It is at most a quarter of the time
/// until the served certificate expires, so that a CA that is up again is found in time.
pub(crate) fn back_off(
    before: Option<&AcmeBackoff>,
    issuer: &AcmeIssuer,
    (last_error, retry_after): (String, u32),
    configuration: String,
    (now, expiry): (Timestamp, Option<Timestamp>),
) -> AcmeBackoff {
    let earlier = before.map_or(0, |before| before.failures);
    let initial = i64::try_from(issuer.spec.initial_backoff().as_secs()).unwrap_or(MAX_BACKOFF_SECONDS);
    let wait = initial.saturating_mul(1 << earlier.min(20)).min(MAX_BACKOFF_SECONDS);
    let cap = expiry.map_or(wait, |expiry| {
        ((expiry.unix_seconds - now.unix_seconds) / 4).max(MIN_CAP_SECONDS)
    });
    let wait = wait.min(cap).max(retry_after.into());
    AcmeBackoff {
        failures: earlier.saturating_add(1),
        last_error,
        next_attempt_time: Timestamp {
            unix_seconds: now.unix_seconds + wait,
        },
        configuration,
    }
}

pub(crate) fn failed(reason: &'static str, backoff: &AcmeBackoff) -> Verdict {
    let (error, next) = (&backoff.last_error, backoff.next_attempt_time);
    let message = format!("{error}. Attempt {} is at {next}", backoff.failures.saturating_add(1));
    Verdict(ConditionStatus::False, reason, message)
}

/// Completes a status whose order and back-off are set. `obstacle` is why no order can start.
pub(crate) fn complete(
    certificate: &AcmeCertificate,
    mut status: AcmeCertificateStatus,
    issued: Option<&Issued>,
    obstacle: Option<Verdict>,
    now: Timestamp,
) -> AcmeCertificateStatus {
    status.renewal_window = issued.and_then(|issued| window(&status, issued));
    status.serial_number = issued.map(|issued| issued.serial_number.clone()).unwrap_or_default();
    status.not_before = issued.map(|issued| issued.not_before);
    status.not_after = issued.map(|issued| issued.not_after);
    status.renewal_time = issued.map(|issued| renewal_time(certificate, status.renewal_window, issued));
    let renewable = match (obstacle, &status.backoff, status.renewal_time) {
        (Some(obstacle), ..) => obstacle,
        (None, Some(backoff), _) => failed("OrderFailed", backoff),
        (None, None, Some(time)) if status.order.is_none() => {
            Verdict(ConditionStatus::True, "Scheduled", format!("it is renewed at {time}"))
        }
        (None, None, _) => Verdict(ConditionStatus::True, "Ordering", "an order is in progress".to_owned()),
    };
    let (before, generation) = (&certificate.status.conditions, certificate.metadata.generation);
    status.conditions = vec![
        ready(certificate, issued, now).condition(AcmeCertificate::READY, before, generation, now),
        renewable.condition(AcmeCertificate::RENEWABLE, before, generation, now),
    ];
    status
}

fn ready(certificate: &AcmeCertificate, issued: Option<&Issued>, now: Timestamp) -> Verdict {
    let secret = certificate.secret();
    let Some(issued) = issued else {
        let message = format!("{secret} has no certificate from ACME yet");
        return Verdict(ConditionStatus::False, "NotIssued", message);
    };
    let end = issued.not_after;
    if end < now {
        Verdict(ConditionStatus::False, "Expired", format!("it expired at {end}"))
    } else if let Some(name) = issued.missing(&certificate.spec.dns_names) {
        let message = format!("the certificate in {secret} is not valid for {name} yet");
        Verdict(ConditionStatus::False, "NamesChanged", message)
    } else {
        Verdict(ConditionStatus::True, "Issued", format!("it is valid until {end}"))
    }
}

/// The stored window, if it belongs to this certificate.
fn window(status: &AcmeCertificateStatus, issued: &Issued) -> Option<AcmeRenewalWindow> {
    let is_current = status.serial_number == issued.serial_number;
    status.renewal_window.filter(|_| is_current)
}

/// A point in the suggested window, or else two thirds of the lifetime. The serial number chooses the point, so every leader
/// agrees. The last sixth is left for failures, and a server that always says "now" gets one order an hour.
fn renewal_time(certificate: &AcmeCertificate, window: Option<AcmeRenewalWindow>, issued: &Issued) -> Timestamp {
    let (end, ordered) = (issued.not_after.unix_seconds, issued.origin.ordered.unix_seconds);
    let lifetime = end - issued.not_before.unix_seconds;
    let suggested = window.map_or(end - lifetime / 3, |AcmeRenewalWindow { start, end }| {
        let point = i64::from_str_radix(&fingerprint([issued.serial_number.as_str()])[..12], 16).unwrap_or_default();
        start.unix_seconds + point % (end.unix_seconds - start.unix_seconds).max(1)
    });
    let regular = Timestamp {
        unix_seconds: (suggested.min(end - lifetime / 6)).max(ordered + (lifetime / 3).clamp(5, HOUR)),
    };
    let requested = certificate.spec.renew_at.filter(|time| *time > issued.origin.ordered);
    requested.map_or(regular, |requested| requested.min(regular))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * HOUR;

    fn at(unix_seconds: i64) -> Timestamp {
        Timestamp { unix_seconds }
    }

    fn issued() -> Issued {
        Issued {
            dns_names: vec!["a.example".to_owned()],
            not_after: at(90 * DAY),
            origin: Origin {
                names: "a.example".to_owned(),
                ..Origin::default()
            },
            ..Issued::default()
        }
    }

    #[test]
    fn renewal_follows_the_window_within_bounds() {
        let time = |window: Option<(i64, i64)>| {
            let window = window.map(|(start, end)| AcmeRenewalWindow {
                start: at(start),
                end: at(end),
            });
            renewal_time(&AcmeCertificate::default(), window, &issued()).unix_seconds
        };
        assert_eq!(time(None), 60 * DAY);
        assert!((10 * DAY..12 * DAY).contains(&time(Some((10 * DAY, 12 * DAY)))));
        assert_eq!(time(Some((89 * DAY, 99 * DAY))), 75 * DAY);
        assert_eq!(time(Some((-DAY, 0))), HOUR);
    }

    #[test]
    fn changes_of_names_and_server_are_due() {
        let due = |names: &[&str], server: &str, renew_at: Option<i64>| {
            let (mut certificate, mut issuer) = (AcmeCertificate::default(), AcmeIssuer::default());
            certificate.spec.dns_names = names.iter().map(|name| (*name).to_owned()).collect();
            certificate.spec.renew_at = renew_at.map(at);
            issuer.spec.server = server.to_owned();
            is_due(&certificate, &issuer, Some(&issued()), at(DAY))
        };
        assert!(!due(&["a.example"], "", None));
        assert!(due(&["a.example", "b.example"], "", None));
        assert!(due(&["a.example"], "https://other.example", None));
        let requests = [0, DAY, 2 * DAY].map(|time| due(&["a.example"], "", Some(time)));
        assert_eq!(requests, [false, true, false]);
    }

    #[test]
    fn backoff_doubles_and_honours_retry_after() {
        let fail = |before: Option<&AcmeBackoff>, retry_after| {
            let failure = (String::new(), retry_after);
            back_off(before, &AcmeIssuer::default(), failure, "c".to_owned(), (at(0), None))
        };
        let all = std::iter::successors(Some(fail(None, 0)), |before| Some(fail(Some(before), 0)));
        let waits: Vec<i64> = all.take(70).map(|one| one.next_attempt_time.unix_seconds).collect();
        assert_eq!((&waits[..3], waits[69]), (&[120, 240, 480][..], 6 * HOUR));
        let limited = fail(None, 900);
        assert_eq!(limited.next_attempt_time, at(900));
        let tries = [("c", 899), ("c", 900), ("changed", 0)].map(|(own, now)| may_try(Some(&limited), own, at(now)));
        assert_eq!(tries, [false, true, true]);
    }

    #[test]
    fn attempts_come_closer_as_the_certificate_expires() {
        let (mut before, mut now, expiry) = (None, at(0), at(8 * HOUR));
        while now < expiry {
            let failure = ("down".to_owned(), 0);
            let next = back_off(
                before.as_ref(),
                &AcmeIssuer::default(),
                failure,
                String::new(),
                (now, Some(expiry)),
            );
            let is_last = next.next_attempt_time >= expiry;
            assert!(!is_last || now >= at(8 * HOUR - MIN_CAP_SECONDS), "{next:?}");
            (now, before) = (next.next_attempt_time, Some(next));
        }
        assert!(before.unwrap().failures < 20);
    }
}
