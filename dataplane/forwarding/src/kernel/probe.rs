//! Tests the kernel by loading the program. Its version says little: distributions backport features, and verifiers differ.

use std::io;

use guideway_netlink::Netlink;
use rustix::thread::{CapabilitySet, UnshareFlags, capabilities, set_capabilities, unshare_unsafe};

use super::{Attachments, Kernel, LoadError, PROGRAMS, program};
use crate::host::Host;

/// The capabilities with which [`probe`] loads the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Privileges {
    /// Those of the systemd unit. Without `CAP_PERFMON` the verifier is much stricter.
    Service,
    /// All that this process has.
    Process,
}

/// Loads the program, and returns the most instructions that the verifier processed for one entry point, if the kernel reports that.
/// With `CAP_SYS_ADMIN` it also attaches a tc filter in a temporary network namespace. The host's interfaces are not touched.
///
/// # Errors
/// The process lacks a capability, or the kernel refuses a map, the program or the filter.
pub fn probe(privileges: Privileges) -> Result<Option<u32>, LoadError> {
    // Capabilities and the network namespace belong to a thread.
    let thread = std::thread::Builder::new().spawn(move || load(privileges))?;
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn load(privileges: Privileges) -> Result<Option<u32>, LoadError> {
    // SAFETY: only the network namespace is unshared, not the file descriptor table.
    let is_isolated = unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.is_ok();
    if privileges == Privileges::Service {
        let mut sets = capabilities(None).map_err(io::Error::from)?;
        sets.effective &=
            CapabilitySet::BPF | CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW | CapabilitySet::NET_BIND_SERVICE;
        set_capabilities(None, sets).map_err(io::Error::from)?;
    }
    let mut kernel = Kernel::load(1)?;
    if is_isolated {
        Attachments::default().update(&mut kernel, &Netlink::open()?, &Host::default())?;
    }
    let verified = |name| {
        program(&mut kernel.object, name)
            .ok()?
            .info()
            .ok()?
            .verified_instruction_count()
    };
    Ok(PROGRAMS.into_iter().filter_map(verified).max())
}
