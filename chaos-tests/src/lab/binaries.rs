//! Nodes that run different binaries.

use std::path::Path;

use super::Lab;

impl Lab {
    /// [`Lab::power_on`] with another binary, which runs as root without a sandbox.
    pub fn power_on_with(&mut self, node: u8, binary: &Path) {
        let default = std::mem::take(&mut self.launch);
        self.launch.binary = Some(binary.to_owned());
        self.power_on(node);
        self.launch = default;
    }
}
