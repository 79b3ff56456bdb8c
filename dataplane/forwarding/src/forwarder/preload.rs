//! Loads the program ahead of the first plan in an in-place upgrade.

use std::fmt;

use super::Forwarder;
use crate::engine::exporter_has_program;
use crate::kernel::Kernel;

/// A program that the verifier has accepted. It is not attached, and its maps are empty.
///
/// The verifier can take longer than the rest of an upgrade, and needs nothing from the store. So the new process loads the program
/// while the old one still applies the log and renews its leases.
pub struct PreloadedProgram(Box<Kernel>);

impl PreloadedProgram {
    /// Loads a program if the old process has one: if [`Forwarder::export`] gave a flow table, or `keys` from [`Forwarder::export_keys`]
    /// say so. A failure is left to the first plan, which tries again and reports it.
    pub fn load(max_flows: u32, has_table: bool, keys: &[u8]) -> Option<PreloadedProgram> {
        let slots = match has_table {
            true => max_flows,
            false => exporter_has_program(keys).then_some(1)?,
        };
        let kernel =
            Kernel::load(slots).inspect_err(|error| tracing::debug!(%error, "failed to preload the BPF program"));
        Some(PreloadedProgram(Box::new(kernel.ok()?)))
    }
}

impl fmt::Debug for PreloadedProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PreloadedProgram").finish_non_exhaustive()
    }
}

impl Forwarder {
    /// Uses this program if the first plan needs one of its size. Otherwise it is unloaded, at the latest by [`Forwarder::activate`].
    pub fn set_preloaded(&self, program: PreloadedProgram) {
        self.shared.engine().preloaded = Some(*program.0);
    }
}
