//! The forwarder's part in a graceful stop.

use super::Forwarder;

impl Forwarder {
    /// Leaves the flows to the peers, if one stays: from now on this node takes none over and logs none. Call it once the addresses have
    /// moved. Blocks.
    pub fn retire(&self) {
        let mut engine = self.shared.engine();
        if engine.has_successor() {
            engine.begin_retirement();
            drop(engine);
            self.visit_all(false);
        }
    }

    /// Whether the peers have all that this node knew at [`Forwarder::retire`].
    pub fn has_retired(&self) -> bool {
        self.shared.engine().has_retired()
    }

    /// Reports the end of this node's sessions, unless a peer or another process goes on with them. Blocks.
    pub fn report_last_sessions(&self) {
        if !self.shared.engine().has_successor() {
            self.visit_all(true);
        }
    }

    fn visit_all(&self, is_last: bool) {
        let mut next = Some(0);
        while let Some(first) = next {
            next = (self.shared).with_reports(&*self.observer, |engine| engine.visit_slice(first, is_last));
        }
    }
}
