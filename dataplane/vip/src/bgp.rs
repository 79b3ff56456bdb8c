//! Parses the replies of BIRD's and FRR's control sockets. Pure.
//!
//! The names of sessions become part of further commands, so one with a space, a quote or a control character is skipped.

use guideway_plan::values::AddressRange;
use serde_json::Value;

/// One line of a reply from BIRD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BirdLine {
    /// Output; more follows.
    Text(String),
    /// The last line.
    End,
    /// The command failed with this code.
    Error(u16),
}

impl BirdLine {
    /// A line starts with a four-digit code and `-`, or with a space; the last has a space after its code. Codes from 8000 on
    /// are errors.
    pub fn parse(line: &[u8]) -> BirdLine {
        let line = String::from_utf8_lossy(line);
        let digits = line
            .get(..4)
            .filter(|code| code.bytes().all(|byte| byte.is_ascii_digit()));
        let code = digits.and_then(|code| code.parse::<u16>().ok());
        let text = line.get(if code.is_some() { 5 } else { 1 }..).unwrap_or_default();
        match code {
            Some(code @ 8000..) => BirdLine::Error(code),
            Some(_) if line.get(4..5) != Some("-") => BirdLine::End,
            _ => BirdLine::Text(text.trim_end().to_owned()),
        }
    }
}

/// The name in a line of `show protocols`, if it is an established BGP session.
pub fn bird_session(line: &str) -> Option<&str> {
    let mut columns = line.split_whitespace();
    let name = columns.next().filter(|name| is_word(name))?;
    (columns.next() == Some("BGP") && columns.any(|column| column == "Established")).then_some(name)
}

/// The prefix in a line of `show route`.
pub fn bird_prefix(line: &str) -> Option<AddressRange> {
    prefix(line.split_whitespace().next()?)
}

/// The address family and peer of each established session in the output of `show bgp summary json`. `None` if it is not JSON.
pub fn frr_sessions(output: &[u8]) -> Option<Vec<(&'static str, String)>> {
    let summary: Value = serde_json::from_slice(output).ok()?;
    let mut sessions = Vec::new();
    for family in ["ipv4", "ipv6"] {
        let peers = summary[format!("{family}Unicast")]["peers"]
            .as_object()
            .into_iter()
            .flatten();
        let established = peers.filter(|(name, peer)| peer["state"] == "Established" && is_word(name));
        sessions.extend(established.map(|(name, _)| (family, name.clone())));
    }
    Some(sessions)
}

/// The prefixes in the output of `show bgp ... advertised-routes json`. `None` if it is not JSON.
pub fn frr_prefixes(output: &[u8]) -> Option<Vec<AddressRange>> {
    let reply: Value = serde_json::from_slice(output).ok()?;
    let routes = reply["advertisedRoutes"].as_object().into_iter().flatten();
    Some(routes.filter_map(|(network, _)| prefix(network)).collect())
}

fn is_word(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\'')
}

fn prefix(text: &str) -> Option<AddressRange> {
    text.contains('/').then(|| serde_json::from_value(text.into()).ok())?
}
