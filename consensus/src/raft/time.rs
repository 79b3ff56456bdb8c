//! The cluster's time, from the clocks that the members report in their pings.

use std::time::Instant;

use guideway_identity::BACKDATED;
use guideway_resources::meta::UnixMillis;

use crate::raft::context::Context;
use crate::runtime::agreed_clock::{self, Reading, Samples};
use crate::runtime::clock;

/// The time on which the clocks agree. It ignores the state's time, and may go back.
pub(crate) fn agreed(context: &Context) -> UnixMillis {
    read(context).time
}

/// The agreed time, if a majority of the members confirm it and the state's time is far ahead of it.
pub(crate) fn behind_state(context: &Context) -> Option<UnixMillis> {
    let (reading, state) = (read(context), context.applied.current().state);
    let is_ahead = state.time() > agreed_clock::after(reading.time, BACKDATED);
    (is_ahead && 2 * reading.clocks > state.nodes().count()).then_some(reading.time)
}

/// Says how far a time is from the agreed one, as in `20 minutes ahead of`; `None` within the skew that members may have.
pub(crate) fn skew(context: &Context, time: UnixMillis) -> Option<String> {
    let agreed = agreed(context);
    let seconds = time.0.abs_diff(agreed.0) / 1000;
    let (unit, length) = match seconds {
        seconds if seconds <= BACKDATED.as_secs() => return None,
        ..7_200 => ("minutes", 60),
        7_200..172_800 => ("hours", 3_600),
        172_800.. => ("days", 86_400),
    };
    let direction = if time > agreed { "ahead of" } else { "behind" };
    Some(format!("{} {unit} {direction}", (seconds + length / 2) / length))
}

fn read(context: &Context) -> Reading {
    let peers = Vec::from_iter(context.timeouts.peers().values().map(|peer| peer.time()));
    let samples = Samples {
        own: clock::now(),
        peers: &peers,
        state: context.applied.current().state.time(),
    };
    context.clock.read(samples, Instant::now())
}
