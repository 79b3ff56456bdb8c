//! Checks that the clock is synchronized.

use std::io;

use guideway_dataplane::host::{self, Clock};

use super::item::{Item, Subject, Verdict, verdict};

pub(super) static CLOCK: Subject = Subject {
    name: "clock",
    title: "clock synchronization",
    wanted: "synchronized by NTP",
    why: "certificates and tokens have validity periods; clock skew between members must stay within five minutes",
    set: "apt-get install chrony, or timedatectl set-ntp true",
};

/// Reads the kernel's NTP status.
pub(super) fn item() -> Item {
    judge(host::clock())
}

fn judge(clock: io::Result<Clock>) -> Item {
    match clock {
        Err(error) => CLOCK.found(Verdict::Unknown, format!("cannot be determined: {error}")),
        Ok(clock) => {
            let found = if clock.synchronised {
                format!("synchronized to within {} ms", clock.error_at_most.as_millis())
            } else {
                "not synchronized".to_owned()
            };
            CLOCK.found(verdict(clock.synchronised), found)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn unsynchronized_clock_fails() {
        let clock = |synchronised| Clock {
            synchronised,
            error_at_most: Duration::from_micros(2_500),
        };
        assert_eq!(
            judge(Ok(clock(true))),
            CLOCK.found(Verdict::Ok, "synchronized to within 2 ms")
        );
        assert_eq!(judge(Ok(clock(false))).verdict, Verdict::Change);
        assert_eq!(
            judge(Err(io::ErrorKind::PermissionDenied.into())).verdict,
            Verdict::Unknown
        );
    }
}
