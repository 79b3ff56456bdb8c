//! The witness of a lab with [`Feature::Witness`](super::profile::Feature::Witness).

use super::Lab;
use crate::credentials;

/// The witness's box.
pub const WITNESS: u8 = 3;

impl Lab {
    /// Takes the witness's box off the data network, and puts it a round trip of 40 ms away on the other.
    pub fn move_witness_away(&mut self) {
        self.boxes.ip(WITNESS, "link set eth0 down");
        self.boxes.delay_port(("second", &format!("second{WITNESS}")), 20);
    }

    pub(super) fn add_witness(&mut self) {
        self.move_witness_away();
        let launcher = self.launcher(WITNESS);
        let joined = launcher.guideway(&["join", "--witness", "--token", &self.launchers[&1].invite()]);
        joined.expect("the witness joins");
        credentials::read(&launcher.kubeconfig());
        self.launchers.insert(WITNESS, launcher);
        self.run(WITNESS);
    }
}
