//! Attaches the programs as tc filters.
//!
//! A filter outlives the process, unlike a TCX link. That is needed: the addresses of a killed process stay for up to two seconds, and
//! without the program the host's stack would reset every forwarded connection. The next process replaces the filter in one step.

use std::collections::BTreeMap;

use aya::programs::tc::{NlOptions, SchedClassifierLink, TcAttachOptions, TcHandle, qdisc_add_clsact};
use aya::programs::{Link, TcAttachType};

use super::{Kernel, LoadError, program};
use crate::host::{Host, LOOPBACK};

const PRIORITY: u16 = 25;
const HANDLE: TcHandle = TcHandle::new(0, 0x6777);

/// The interfaces that have the current program, by index. Dropping this leaves the filters in place.
#[derive(Debug, Default)]
pub(crate) struct Attachments(BTreeMap<u32, String>);

impl Attachments {
    /// Attaches to the interfaces of `host` that lack the program.
    pub(crate) fn update(&mut self, kernel: &mut Kernel, host: &Host) -> Result<(), LoadError> {
        let ethernet = host
            .interfaces
            .iter()
            .map(|(index, interface)| (*index, interface.name.as_str()));
        for (index, name) in [(LOOPBACK, "lo")].into_iter().chain(ethernet) {
            if !self.0.contains_key(&index) {
                attach(kernel, index, name)?;
            }
            self.0.insert(index, name.to_owned());
        }
        self.0.retain(|index, name| {
            let stays = *index == LOOPBACK || host.interfaces.contains_key(index);
            if !stays {
                detach(*index, name);
            }
            stays
        });
        Ok(())
    }

    pub(crate) fn detach(&mut self) {
        for (index, name) in std::mem::take(&mut self.0) {
            detach(index, &name);
        }
    }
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
