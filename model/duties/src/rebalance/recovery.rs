//! The pause of a Rebalance after the loss of a node, and its end if a node flaps.
//!
//! Each loss also starts the planner's timeouts again, so only a limit on the losses ends the wait. They are counted from the cluster's
//! events, which the next leader has too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use guideway_resources::meta::UnixMillis;
use guideway_state::state::{Event, Happening};

/// After the loss of a node, busy clients wait to retransmit and idle ones answer probes. For this long their idle times do not tell them apart,
/// and two nodes may count one connection.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// A Rebalance stops when one node has been lost so often. A rolling restart loses each node once.
pub(super) const MAX_LOSSES: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// The time of the last loss of a node, and when this leader saw it.
    last_loss: Option<(UnixMillis, Instant)>,
}

/// Whether the nodes' counts can be trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Nodes {
    Stable,
    Recovering,
    /// The name of the node.
    Flapping(String),
}

impl Recovery {
    /// Takes the cluster's events, oldest first. Only those since the Rebalance has `started` count, and a restart is a loss too.
    pub(super) fn observe<'a>(
        &mut self,
        events: impl Iterator<Item = &'a Event>,
        started: Option<UnixMillis>,
        now: Instant,
    ) -> Nodes {
        let recent = Vec::from_iter(events.filter(|event| started.is_some_and(|start| event.time > start)));
        if let Some(loss) = recent.iter().rfind(|event| is_loss(event))
            && self.last_loss.is_none_or(|(known, _)| known != loss.time)
        {
            self.last_loss = Some((loss.time, now));
        }
        if let Some(name) = flapping_node(&recent) {
            Nodes::Flapping(name.to_owned())
        } else if self.last_loss.is_some_and(|(_, seen)| now < seen + RECOVERY_TIME) {
            Nodes::Recovering
        } else {
            Nodes::Stable
        }
    }

    pub(super) fn has_lost_node(&self) -> bool {
        self.last_loss.is_some()
    }
}

fn is_loss(event: &Event) -> bool {
    matches!(
        event.what,
        Happening::NodeLost { .. } | Happening::NodeLive { started: true, .. }
    )
}

/// The first node to reach [`MAX_LOSSES`]. A node that is marked down and then restarts was lost once.
fn flapping_node<'a>(events: &[&'a Event]) -> Option<&'a str> {
    let mut down = BTreeSet::new();
    let mut losses = BTreeMap::new();
    for event in events {
        let (node, name, is_new_loss) = match &event.what {
            Happening::NodeLost { node, name } => (node, name, down.insert(node)),
            Happening::NodeLive { node, name, started } => {
                let was_down = down.remove(node);
                (node, name, *started && !was_down)
            }
            _ => continue,
        };
        let count = losses.entry(node).or_insert(0);
        *count += u32::from(is_new_loss);
        if *count == MAX_LOSSES {
            return Some(name);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use guideway_plan::NodeId;

    use super::*;

    const START: u64 = 100;

    fn event(second: u64, what: Happening) -> Event {
        let time = UnixMillis(second * 1000);
        Event { time, what }
    }

    fn lost(number: u64, second: u64) -> Event {
        let (node, name) = (NodeId(number), format!("lb-{number}"));
        event(second, Happening::NodeLost { node, name })
    }

    fn live(number: u64, second: u64, started: bool) -> Event {
        let (node, name) = (NodeId(number), format!("lb-{number}"));
        event(second, Happening::NodeLive { node, name, started })
    }

    fn returned(number: u64, second: u64) -> Event {
        live(number, second, false)
    }

    fn restarted(number: u64, second: u64) -> Event {
        live(number, second, true)
    }

    /// The result of each round of a leader that is elected at this second, up to the second 200.
    fn rounds(events: &[Event], elected: u64) -> Vec<(u64, Nodes)> {
        let (mut recovery, origin) = (Recovery::default(), Instant::now());
        let round = |second: u64| {
            let past = events.iter().filter(|event| event.time <= UnixMillis(second * 1000));
            let now = origin + Duration::from_secs(second);
            (second, recovery.observe(past, Some(UnixMillis(START * 1000)), now))
        };
        (elected..200).map(round).collect()
    }

    fn paused_seconds(events: &[Event], elected: u64) -> Vec<u64> {
        let paused = rounds(events, elected)
            .into_iter()
            .filter(|(_, nodes)| *nodes == Nodes::Recovering);
        paused.map(|(second, _)| second).collect()
    }

    #[test]
    fn loss_or_restart_pauses_for_ten_seconds() {
        let cases = [
            (vec![lost(1, 110)], 110..120),
            (vec![restarted(1, 110)], 110..120),
            (vec![lost(1, 110), returned(1, 115)], 110..120),
            (vec![lost(1, 110), restarted(1, 115)], 110..125),
            (vec![lost(1, 110), lost(2, 118)], 110..128),
        ];
        for (events, expected) in cases {
            assert_eq!(paused_seconds(&events, START), Vec::from_iter(expected), "{events:?}");
        }
    }

    #[test]
    fn losses_before_the_start_do_not_count() {
        let events = [restarted(1, 96), restarted(1, 97), lost(1, 99), returned(1, 101)];
        assert!(rounds(&events, START).iter().all(|(_, nodes)| *nodes == Nodes::Stable));
        let mut pending = Recovery::default();
        assert_eq!(pending.observe(events.iter(), None, Instant::now()), Nodes::Stable);
        assert!(!pending.has_lost_node());
    }

    fn first_flapping(events: &[Event], elected: u64) -> Option<(u64, Nodes)> {
        let mut rounds = rounds(events, elected).into_iter();
        rounds.find(|(_, nodes)| matches!(nodes, Nodes::Flapping(_)))
    }

    #[test]
    fn third_loss_of_one_node_is_flapping_for_any_leader() {
        let events = [
            lost(2, 110),
            restarted(2, 112),
            restarted(2, 140),
            lost(1, 150),
            lost(2, 170),
        ];
        for elected in [START, 160] {
            let expected = (170, Nodes::Flapping("lb-2".to_owned()));
            assert_eq!(first_flapping(&events, elected), Some(expected));
        }
    }

    #[test]
    fn rolling_reboot_is_no_flapping() {
        let reboot = |node| [lost(node, START + 8 * node), restarted(node, START + 8 * node + 4)];
        let events = Vec::from_iter((1..=7).flat_map(reboot));
        assert_eq!(first_flapping(&events, START), None);
    }

    /// The time of the event is by the clock of another node.
    #[test]
    fn new_leader_begins_the_pause_again() {
        assert_eq!(paused_seconds(&[lost(1, 110)], 113), Vec::from_iter(113..123));
    }
}
