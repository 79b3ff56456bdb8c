//! Certificate validity periods.

use std::time::Duration;

use rustls_pki_types::UnixTime;
use time::OffsetDateTime;

/// Lifetime of the cluster CA. It is replaced by rotation, never renewed.
pub(crate) const AUTHORITY_LIFE: Duration = Duration::from_secs(20 * 366 * 24 * 3600);

/// How far certificates are backdated to tolerate clock skew.
pub const BACKDATED: Duration = Duration::from_secs(5 * 60);

/// A validity period, in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Start of the validity period.
    pub not_before: UnixTime,
    /// End of the validity period.
    pub not_after: UnixTime,
}

impl Validity {
    /// From [`BACKDATED`] before `now` until `life` after it.
    pub fn starting(now: UnixTime, life: Duration) -> Validity {
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        Validity {
            not_before: at(now.as_secs().saturating_sub(BACKDATED.as_secs())),
            not_after: at(now.as_secs().saturating_add(life.as_secs())),
        }
    }

    /// The bounds as X.509 dates, which are limited to the year 9999.
    pub(crate) fn dates(&self) -> [OffsetDateTime; 2] {
        [self.not_before, self.not_after].map(date)
    }
}

fn date(time: UnixTime) -> OffsetDateTime {
    const LAST: i64 = 253_402_300_799;
    let seconds = i64::try_from(time.as_secs()).map_or(LAST, |seconds| seconds.min(LAST));
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validity_is_backdated_and_clamped() {
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let validity = Validity::starting(at(1_000), Duration::from_secs(60));
        assert_eq!((validity.not_before, validity.not_after), (at(700), at(1_060)));
        let endless = Validity::starting(at(10), Duration::MAX);
        assert_eq!(endless.not_before, at(0));
        assert_eq!(endless.dates()[1].year(), 9999);
    }
}
