//! Attaches the programs as tc filters, and from Linux 6.6 on also by TCX.
//!
//! Both outlive the process. That is needed: the addresses of a killed process stay for up to two seconds, and without the program the
//! host's stack would reset every forwarded connection. The next process replaces them without a gap.
//!
//! TCX programs run before all filters, and one that returns `TC_ACT_OK` skips them. So the ingress program goes ahead of those too,
//! unless that would overtake a filter which the operator has put ahead of it.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;

use aya::programs::TcAttachType;
use aya::programs::tc::{NlOptions, SchedClassifierLink, TcAttach, TcHandle};
use guideway_netlink::{Filter, Netlink};

use super::{Kernel, LoadError, program, tcx};
use crate::host::{Host, LOOPBACK};

const PRIORITY: u16 = 25;
const HANDLE_MINOR: u16 = 0x6777;
const HANDLE: TcHandle = TcHandle::new(0, HANDLE_MINOR);

/// The interfaces that have the current program, by index. Dropping this detaches nothing: after an upgrade the old process
/// may exit before the new one has attached.
#[derive(Debug, Default)]
pub(crate) struct Attachments(BTreeMap<u32, Attachment>);

#[derive(Debug)]
struct Attachment {
    index: u32,
    name: String,
    /// The program's ID, if it is attached by TCX.
    tcx: Option<u32>,
    is_used: bool,
    /// Whether it has the egress program. That is unknown at first, since the previous process may have left its own.
    has_egress: Option<bool>,
}

/// A program, and the direction of its filter.
type Hook = (&'static str, TcAttachType);

const EGRESS: Hook = ("egress", TcAttachType::Egress);

impl Attachments {
    /// Attaches to the interfaces of `host` that lack the program.
    pub(crate) fn update(&mut self, kernel: &mut Kernel, netlink: &Netlink, host: &Host) -> Result<(), LoadError> {
        let ethernet = host
            .interfaces
            .iter()
            .map(|(index, interface)| (*index, interface.name.as_str()));
        for (index, name) in [(LOOPBACK, "lo")].into_iter().chain(ethernet) {
            if let Some(known) = self.0.get_mut(&index) {
                name.clone_into(&mut known.name);
                continue;
            }
            let mut attachment = Attachment {
                index,
                name: name.to_owned(),
                tcx: None,
                is_used: false,
                has_egress: None,
            };
            // The filter tells which of the TCX programs is that of the previous process.
            let previous = own_filter(netlink, index, hook(index))?.and_then(|filter| filter.program);
            if let Some(previous) = previous.filter(|previous| tcx::is_attached(index, *previous)) {
                attachment.move_first(kernel);
                if attachment.tcx != Some(previous) {
                    tcx::detach(index, previous);
                }
            }
            attachment.attach(kernel, netlink, hook(index))?;
            self.0.insert(index, attachment);
        }
        self.0.retain(|index, attachment| {
            let stays = *index == LOOPBACK || host.interfaces.contains_key(index);
            if !stays {
                attachment.detach_tcx();
                // The filters of an interface that no longer exists have gone with it.
                let _is_gone = detach_all(netlink, *index).is_err();
            }
            stays
        });
        Ok(())
    }

    /// Attaches by TCX when an interface first carries traffic. That waits for an RCU grace period, which is too long for every veth
    /// of a container host.
    pub(crate) fn mark_used(&mut self, kernel: &mut Kernel, netlink: &Netlink, index: u32) -> Result<(), LoadError> {
        if let Some(attachment) = self.0.get_mut(&index).filter(|attachment| !attachment.is_used) {
            let filters = netlink.filters(index, false)?;
            attachment.is_used = true;
            if attachment.tcx.is_none() && filters.iter().all(|filter| filter.priority >= PRIORITY) {
                attachment.move_first(kernel);
            }
        }
        Ok(())
    }

    /// Attaches the egress program, which only handovers need, to the interfaces in use, or detaches it.
    pub(crate) fn set_egress(&mut self, kernel: &mut Kernel, netlink: &Netlink, is_wanted: bool) {
        let used = (self.0.values_mut()).filter(|attachment| attachment.is_used && attachment.index != LOOPBACK);
        for attachment in used.filter(|attachment| attachment.has_egress != Some(is_wanted)) {
            attachment.has_egress = Some(is_wanted);
            if !is_wanted {
                let _is_gone = detach(netlink, attachment.index, EGRESS).is_err();
            } else if let Err(error) = attachment.attach(kernel, netlink, EGRESS) {
                // For example, another program has made an `ingress` qdisc, which has no egress hook.
                attachment.has_egress = None;
                tracing::warn!(
                    interface = attachment.name,
                    "{error}; clients without TCP timestamps or SACK are not handed over"
                );
            }
        }
    }

    /// Puts back the filters and TCX attachments that something has removed, and returns their number.
    pub(crate) fn restore(&mut self, kernel: &mut Kernel, netlink: &Netlink) -> Result<u64, LoadError> {
        let mut restored = 0;
        for (index, attachment) in &mut self.0 {
            let egress = (attachment.has_egress == Some(true)).then_some(EGRESS);
            for hook in [hook(*index)].into_iter().chain(egress) {
                if own_filter(netlink, *index, hook)?.is_none() {
                    attachment.attach(kernel, netlink, hook)?;
                    restored += 1;
                }
            }
            if attachment.tcx.is_some_and(|id| !tcx::is_attached(*index, id)) {
                restored += u64::from(attachment.move_first(kernel));
            }
        }
        Ok(restored)
    }

    /// Moves the program to the head of an interface's TCX programs. Returns false if the kernel has no TCX.
    pub(crate) fn move_first(&mut self, kernel: &mut Kernel, index: u32) -> bool {
        (self.0.get_mut(&index)).is_some_and(|attachment| attachment.move_first(kernel))
    }

    /// Detaches the TCX programs, which [`detach_all`] cannot find if something has deleted their filters.
    pub(crate) fn detach_tcx(&self) {
        self.0.values().for_each(Attachment::detach_tcx);
    }
}

impl Attachment {
    fn move_first(&mut self, kernel: &mut Kernel) -> bool {
        self.tcx = attach_tcx(kernel, self.index);
        self.tcx.is_some()
    }

    fn detach_tcx(&self) {
        self.tcx.into_iter().for_each(|id| tcx::detach(self.index, id));
    }

    fn attach(&self, kernel: &mut Kernel, netlink: &Netlink, (program_name, direction): Hook) -> Result<(), LoadError> {
        let program = program(&mut kernel.object, program_name)?;
        // If this fails for another reason than that the qdisc exists, so does the next step.
        let _exists = netlink.add_clsact(self.index).is_err();
        let parent = TcHandle::from(direction);
        let previous = SchedClassifierLink::attached(self.index, parent, PRIORITY, HANDLE, None)?;
        let link = program.attach_to_link(previous).or_else(|_| {
            let options = NlOptions {
                priority: PRIORITY,
                handle: HANDLE,
                ..NlOptions::default()
            };
            program.attach(self.index, TcAttach::Netlink { parent, options })
        })?;
        // The link holds no resource, and dropping it would remove the filter.
        std::mem::forget(program.take_link(link)?);
        Ok(())
    }
}

/// Removes the programs of any Guideway process from an interface, and the qdisc if one of them has added it.
pub(crate) fn detach_all(netlink: &Netlink, index: u32) -> io::Result<()> {
    if let Some(program) = own_filter(netlink, index, hook(index))?.and_then(|filter| filter.program) {
        tcx::detach(index, program);
    }
    detach(netlink, index, hook(index))?;
    detach(netlink, index, EGRESS)?;
    netlink.remove_own_clsact(index)
}

/// Attaches ahead of all TCX programs, and returns the program's ID.
fn attach_tcx(kernel: &mut Kernel, index: u32) -> Option<u32> {
    let program = program(&mut kernel.object, "forward").ok()?;
    let id = program.info().ok()?.id();
    // A program can be in the list only once.
    tcx::detach(index, id);
    tcx::attach_first(index, program.fd().ok()?.as_fd()).ok()?;
    Some(id)
}

fn own_filter(netlink: &Netlink, index: u32, (_, direction): Hook) -> io::Result<Option<Filter>> {
    let mut filters = netlink.filters(index, direction == TcAttachType::Egress)?.into_iter();
    Ok(filters.find(|filter| (filter.priority, filter.handle) == (PRIORITY, HANDLE_MINOR)))
}

fn hook(index: u32) -> Hook {
    match index {
        LOOPBACK => ("transmit", TcAttachType::Egress),
        _ => ("forward", TcAttachType::Ingress),
    }
}

fn detach(netlink: &Netlink, index: u32, hook @ (_, direction): Hook) -> io::Result<()> {
    match own_filter(netlink, index, hook)? {
        Some(filter) => netlink.delete_filter(index, direction == TcAttachType::Egress, &filter),
        None => Ok(()),
    }
}
