//! Redispatch to standby endpoints, which does not wait for a health verdict.

use guideway_plan::plan::{Pool, Why};

use super::{Attempt, ConnectFailure, TryLimits, along_to};

/// The attempt after `failed`, whose `slow` counts its own failure already.
///
/// Standby endpoints come when the tables or the limits are exhausted, and may use the limits once more. An endpoint
/// that is merely full, or that this node lacks a port for, has answered: its sessions do not overflow to a standby
/// endpoint, unless the pool asks for that.
pub(super) fn next(
    pool: &Pool,
    hash: u64,
    failed: Attempt,
    failure: ConnectFailure,
    limits: TryLimits,
) -> Option<Attempt> {
    let is_within = |times: u8| {
        failed.number < limits.tries.saturating_mul(times) && failed.slow < limits.slow_tries.saturating_mul(times)
    };
    let on_standby = has_reached_standby(pool, failed);
    let has_failed = failure.is_of_endpoint()
        || failure == ConnectFailure::HandshakeFailed
        || (failure == ConnectFailure::Full && pool.overflows());
    let mut entry = None;
    if !on_standby && is_within(1) {
        entry = along_to(pool, hash, failed, |_| true);
    }
    // One try means that redispatch is off.
    if entry.is_none() && limits.tries > 1 && is_within(2) && (on_standby || has_failed) {
        entry = standby_after(pool, hash, failed, |_| true);
    }
    let entry = entry?;
    Some(Attempt {
        entry,
        number: failed.number + 1,
        sources_tried: 0,
        why: why(pool, entry),
        ..failed
    })
}

/// The first endpoint after the failed one that suits: along the tables, then on standby.
pub(super) fn along(pool: &Pool, hash: u64, failed: Attempt, suits: impl Fn(u16) -> bool) -> Option<u16> {
    if !has_reached_standby(pool, failed)
        && let Some(entry) = along_to(pool, hash, failed, &suits)
    {
        return Some(entry);
    }
    standby_after(pool, hash, failed, suits)
}

/// The reason of a session that is redispatched to an entry.
pub(super) fn why(pool: &Pool, entry: u16) -> Why {
    match pool.failback(entry) {
        Some(_) => Why::Standby,
        None => Why::Redispatch,
    }
}

/// Whether a session has exhausted the tables. One that a pin or an affinity entry sent to a standby endpoint has not.
fn has_reached_standby(pool: &Pool, attempt: Attempt) -> bool {
    attempt.entry != attempt.first && pool.is_standby(attempt.entry)
}

fn standby_after(pool: &Pool, hash: u64, failed: Attempt, suits: impl Fn(u16) -> bool) -> Option<u16> {
    let mut candidates = pool.standby_candidates(hash);
    if has_reached_standby(pool, failed) {
        candidates.find(|entry| *entry == failed.entry)?;
    }
    candidates.find(|entry| *entry != failed.first && suits(*entry))
}
