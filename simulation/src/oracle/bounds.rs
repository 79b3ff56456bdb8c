//! Every table is bounded by what it is about: a node needs no more pins than it has flows, holds no more than it needs as soon
//! as it could say so, and no more graces are kept than there may be.
//!
//! Source: docs/sessions.md.

use std::collections::BTreeMap;

use guideway_model::State;
use guideway_model::pin::Holder;

use super::{Broken, holds};
use crate::action::CLIENTS;
use crate::cluster::Cluster;

/// A node that can speak has told what it needs after so long, in milliseconds.
const TOLD_MS: u64 = 3_000;

/// What each start of a node has needed, and since when.
#[derive(Default)]
pub(super) struct Bounds(BTreeMap<Holder, (usize, u64)>);

impl Bounds {
    pub(super) fn check(&mut self, cluster: &Cluster<'_>) -> Result<(), Broken> {
        let now = cluster.now.millis;
        let state = &cluster.agreed.state;
        let graces = state.graces().count();
        let found = (graces > State::GRACES).then(|| format!("{graces} graces"));
        holds(cluster, "bounds", found)?;
        for seat in &cluster.seats {
            let Some(process) = &seat.process else { continue };
            let [flows, needed] = process.flows.figures();
            let found = (flows > CLIENTS || needed > flows)
                .then(|| format!("{} needs {needed} pins for {flows} flows of {CLIENTS} clients", seat.id));
            holds(cluster, "bounds", found)?;
            let noted = self.0.entry(process.holder).or_insert((needed, now));
            let calm = seat
                .calm_since
                .zip(cluster.led_since())
                .map(|(calm, led)| calm.max(led));
            match calm {
                Some(calm) if noted.0 == needed => {
                    let held = state.pins().holds_by(process.holder);
                    let is_told = now >= noted.1.max(calm) + TOLD_MS;
                    let found =
                        (is_told && held > needed).then(|| format!("{} holds {held} pins and needs {needed}", seat.id));
                    holds(cluster, "bounds", found)?;
                }
                Some(_) | None => *noted = (needed, now),
            }
        }
        Ok(())
    }
}
