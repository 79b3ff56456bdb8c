//! Attaches the programs as tc filters.
//!
//! A filter outlives the process, unlike a TCX link. That is needed: the addresses of a killed process stay for up to two seconds, and
//! without the program the host's stack would reset every forwarded connection. The next process replaces the filter in one step.
//!
//! From Linux 6.6 on, TCX programs run before all filters, and one that returns `TC_ACT_OK` skips them. So the ingress program is also
//! attached by a TCX link, unless that would overtake a filter which the operator has put ahead of it.

use std::collections::BTreeMap;

use aya::programs::tc::{NlOptions, SchedClassifierLink, TcAttachOptions, TcHandle, qdisc_add_clsact};
use aya::programs::{Link, LinkOrder, TcAttachType};
use guideway_netlink::Netlink;

use super::{Kernel, LoadError, program};
use crate::host::{Host, LOOPBACK};

const PRIORITY: u16 = 25;
const HANDLE_MINOR: u16 = 0x6777;
const HANDLE: TcHandle = TcHandle::new(0, HANDLE_MINOR);

/// The interfaces that have the current program, by index. Dropping this leaves the filters in place.
#[derive(Debug, Default)]
pub(crate) struct Attachments(BTreeMap<u32, Attachment>);

#[derive(Debug)]
struct Attachment {
    name: String,
    tcx: Option<SchedClassifierLink>,
    is_used: bool,
}

impl Attachments {
    /// Attaches to the interfaces of `host` that lack the program.
    pub(crate) fn update(&mut self, kernel: &mut Kernel, host: &Host) -> Result<(), LoadError> {
        let ethernet = host
            .interfaces
            .iter()
            .map(|(index, interface)| (*index, interface.name.as_str()));
        for (index, name) in [(LOOPBACK, "lo")].into_iter().chain(ethernet) {
            if let Some(known) = self.0.get_mut(&index) {
                name.clone_into(&mut known.name);
                continue;
            }
            attach(kernel, index, name)?;
            self.0.insert(
                index,
                Attachment {
                    name: name.to_owned(),
                    tcx: None,
                    is_used: false,
                },
            );
        }
        self.0.retain(|index, attachment| {
            let stays = *index == LOOPBACK || host.interfaces.contains_key(index);
            if !stays {
                detach(*index, &attachment.name);
            }
            stays
        });
        Ok(())
    }

    /// Adds the TCX link when an interface first carries traffic. That waits for an RCU grace period, which is too long for every veth
    /// of a container host.
    pub(crate) fn mark_used(&mut self, kernel: &mut Kernel, netlink: &Netlink, index: u32) -> Result<(), LoadError> {
        if let Some(attachment) = self.0.get_mut(&index).filter(|attachment| !attachment.is_used) {
            let is_first = netlink
                .filters(index, false)?
                .iter()
                .all(|(priority, _)| *priority >= PRIORITY);
            attachment.is_used = true;
            if is_first {
                self.move_first(kernel, index);
            }
        }
        Ok(())
    }

    /// Puts back the filters that something has removed, and returns their number.
    pub(crate) fn restore(&mut self, kernel: &mut Kernel, netlink: &Netlink) -> Result<u64, LoadError> {
        let mut restored = 0;
        for (index, attachment) in &self.0 {
            if !netlink
                .filters(*index, *index == LOOPBACK)?
                .contains(&(PRIORITY, HANDLE_MINOR))
            {
                attach(kernel, *index, &attachment.name)?;
                restored += 1;
            }
        }
        Ok(restored)
    }

    /// Moves the program to the head of an interface's TCX programs. Returns false if the kernel has no TCX.
    pub(crate) fn move_first(&mut self, kernel: &mut Kernel, index: u32) -> bool {
        let Some(attachment) = self.0.get_mut(&index) else {
            return false;
        };
        // A program can be in the list only once.
        attachment.tcx = None;
        attachment.tcx = link_first(kernel, &attachment.name);
        attachment.tcx.is_some()
    }

    pub(crate) fn detach(&mut self) {
        for (index, attachment) in std::mem::take(&mut self.0) {
            detach(index, &attachment.name);
        }
    }
}

fn link_first(kernel: &mut Kernel, name: &str) -> Option<SchedClassifierLink> {
    let (program, first) = (
        program(&mut kernel.object, "forward").ok()?,
        TcAttachOptions::TcxOrder(LinkOrder::first()),
    );
    let link = program.attach_with_options(name, TcAttachType::Ingress, first).ok()?;
    program.take_link(link).ok()
}

fn hook(index: u32) -> (&'static str, TcAttachType) {
    match index {
        LOOPBACK => ("transmit", TcAttachType::Egress),
        _ => ("forward", TcAttachType::Ingress),
    }
}

fn attach(kernel: &mut Kernel, index: u32, name: &str) -> Result<(), LoadError> {
    let (program_name, direction) = hook(index);
    let program = program(&mut kernel.object, program_name)?;
    // If this fails for another reason than that the qdisc exists, so does the next step.
    let _exists = qdisc_add_clsact(name).is_err();
    let previous = SchedClassifierLink::attached(name, direction, PRIORITY, HANDLE, None)?;
    let link = program.attach_to_link(previous).or_else(|_| {
        let options = NlOptions {
            priority: PRIORITY,
            handle: HANDLE,
            ..NlOptions::default()
        };
        program.attach_with_options(name, direction, TcAttachOptions::Netlink(options))
    })?;
    // The link holds no resource, and dropping it would remove the filter.
    std::mem::forget(program.take_link(link)?);
    Ok(())
}

/// The filter of an interface that no longer exists has gone with it.
fn detach(index: u32, name: &str) {
    let link = SchedClassifierLink::attached(name, hook(index).1, PRIORITY, HANDLE, None);
    let _detached = link.is_ok_and(|link| link.detach().is_ok());
}
