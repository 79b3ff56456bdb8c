//! `status.hook` of a FloatingAddress, and the hook's part in its conditions.

use std::net::IpAddr;

use guideway_plan::Explanation;
use guideway_plan::floating::{HookReport, ProblemKind};
use guideway_resources::meta::Timestamp;
use guideway_resources::resource::{HookState, HookStatus};

use super::{PENDING, has_hook, name};
use crate::condition::{ANNOUNCED, Derived};
use crate::view::StateView;

pub(super) fn status(
    state: &dyn StateView,
    address: IpAddr,
    hook: &str,
    stored: Option<HookStatus>,
    now: Timestamp,
) -> HookStatus {
    let mut status = stored.unwrap_or_default();
    let (owner, report) = owner_report(state, address).unwrap_or_default();
    if let Some(error) = report.last_error.map(|error| format!("node {owner:?}: {error}"))
        && (status.last_error.as_ref() != Some(&error) || report.failures > status.failures)
    {
        (status.last_error, status.last_error_time) = (Some(error), Some(now));
    }
    hook.clone_into(&mut status.name);
    status.failures = report.failures;
    status.state = match (report.failures, report.routed) {
        (0, false) => HookState::Pending,
        (0, true) => HookState::Succeeded,
        (1.., _) => HookState::Failed,
    };
    status
}

/// `Announced` of an address whose owner has had no successful call yet.
pub(super) fn unrouted(state: &dyn StateView, address: IpAddr) -> Option<Derived> {
    let (owner, _) = owner_report(state, address).filter(|(_, report)| !report.routed)?;
    let waiting = format!("waiting for the hook to route it to node {owner:?}");
    let previous = state.address_reports(address).find(|(_, report)| report.retained);
    Some(failing(state, address, ANNOUNCED).unwrap_or_else(|| match previous {
        Some((node, _)) => {
            let message = format!("still served by node {:?}; {waiting}", name(state, node));
            Derived::holds(ANNOUNCED, "Moving", message)
        }
        None => Derived::fails(ANNOUNCED, PENDING, waiting),
    }))
}

/// A failed condition if the owner's last call failed. It leaves out the hook's output, because tenants see it on their Gateways.
pub(super) fn failing(state: &dyn StateView, address: IpAddr, condition: &'static str) -> Option<Derived> {
    let (owner, _) = owner_report(state, address).filter(|(_, report)| report.failures > 0)?;
    let explanation = Explanation::new(
        format!("the hook fails on node {owner:?}"),
        format!("see status.hook.lastError of FloatingAddress {address}"),
    );
    Some(Derived::fails_with(
        condition,
        ProblemKind::HookFailed.reason(),
        explanation,
    ))
}

/// The owner's name and calls, if the address has a hook and an owner.
fn owner_report(state: &dyn StateView, address: IpAddr) -> Option<(String, HookReport)> {
    let owner = state.address_owner(address).filter(|_| has_hook(state, address))?;
    let own =
        (state.address_reports(address)).find(|(node, report)| *node == owner.node && report.owner == Some(owner));
    let report = own.and_then(|(_, report)| report.hook.clone());
    Some((name(state, owner.node), report.unwrap_or_default()))
}
