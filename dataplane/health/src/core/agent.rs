//! What an endpoint's agent has said, in HAProxy's agent protocol.
//!
//! A reply is one line of words. Each word sets one of three independent values, which lasts until another word changes it:
//!
//! ```text
//!   operational state      up ◀──▶ down | fail | stopped
//!   administrative state   ready ◀──▶ drain ◀──▶ maint
//!   weight                 NN%
//! ```

use guideway_plan::health::LocalHealth;

/// The highest percentage; larger ones are reduced to it.
const MAX_PERCENT: u16 = 25_600;

/// The accumulated replies of one agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AgentState {
    /// The reply that marked the endpoint down.
    down: Option<String>,
    administrative: Option<Administrative>,
    percent: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Administrative {
    Ready,
    Drain,
    Maintenance,
}

impl AgentState {
    /// Applies the first line of a reply. Unknown words, and the description after `#`, change nothing.
    pub(crate) fn apply(&mut self, reply: &[u8]) {
        let reply = String::from_utf8_lossy(reply);
        let line = reply.split(['\r', '\n']).next().unwrap_or_default();
        let words = line.split('#').next().unwrap_or_default().to_ascii_lowercase();
        for word in words.split([' ', '\t', ',']) {
            match word {
                "up" => self.down = None,
                "down" | "fail" | "stopped" => self.down = Some(line.replace(char::is_control, " ")),
                "ready" => self.administrative = Some(Administrative::Ready),
                "drain" => self.administrative = Some(Administrative::Drain),
                "maint" => self.administrative = Some(Administrative::Maintenance),
                other => self.percent = percent(other).or(self.percent),
            }
        }
    }

    /// Combines this with the status from probes, which is `None` while it is unknown. Either can mark the endpoint down.
    pub(crate) fn local_health(&self, probed: Option<LocalHealth>) -> Option<LocalHealth> {
        let (in_maintenance, weight_percent) = match self.administrative {
            Some(Administrative::Drain) => (false, Some(0)),
            Some(Administrative::Ready) => (false, self.percent.or(Some(100))),
            Some(Administrative::Maintenance) => (true, self.percent),
            None => (false, self.percent),
        };
        let reply = self.down.as_deref().or(in_maintenance.then_some("maint"));
        let down = reply.map(|reply| LocalHealth::new(false, format!("the agent replied: {reply}")).bounded());
        let opinion = down.or(probed)?;
        Some(LocalHealth {
            weight_percent,
            ..opinion
        })
    }
}

/// Parses `75%` or `weight:75%`. A fraction is dropped.
fn percent(word: &str) -> Option<u16> {
    let number = word.strip_prefix("weight:").unwrap_or(word).strip_suffix('%')?;
    let whole = number.split('.').next()?;
    let is_number = !whole.is_empty() && whole.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| {
        whole
            .parse()
            .map_or(MAX_PERCENT, |percent: u16| percent.min(MAX_PERCENT))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Columns: replies, whether the endpoint is up, its weight.
    #[test]
    fn replies_accumulate() {
        for (replies, up, weight) in [
            (&["up\n"][..], true, None),
            (&["UP 75%\r\n"], true, Some(75)),
            (&["50%\n", "up\n", "nonsense maxconn:30 -5% %\n"], true, Some(50)),
            (&["weight:12.5%"], true, Some(12)),
            (&["99999999%\n"], true, Some(MAX_PERCENT)),
            (&["down#disk is full, up soon\n"], false, None),
            (&["stopped\n", "ready\n"], false, Some(100)),
            (&["fail\n", "up\ndown\n"], true, None),
            (&["50%,drain\n", "up 80%\n"], true, Some(0)),
            (&["50%\tdrain\n", "ready\n"], true, Some(50)),
            (&["maint\n", "up\n"], false, None),
            (&["maint\n", "ready\n"], true, Some(100)),
        ] {
            let mut state = AgentState::default();
            replies.iter().for_each(|reply| state.apply(reply.as_bytes()));
            let opinion = state
                .local_health(Some(LocalHealth::new(true, String::new())))
                .expect("known");
            assert_eq!((opinion.up, opinion.weight_percent), (up, weight), "{replies:?}");
        }
    }

    #[test]
    fn an_agent_cannot_overrule_a_failing_probe() {
        let mut state = AgentState::default();
        state.apply(b"up\n");
        let failing = LocalHealth::new(false, "refused".to_owned());
        assert_eq!(state.local_health(Some(failing.clone())), Some(failing));
        assert_eq!(state.local_health(None), None);
    }
}
