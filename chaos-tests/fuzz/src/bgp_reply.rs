//! The replies of BIRD's and FRR's control sockets.

use guideway_vip::bgp::{self, BirdLine};

pub(crate) fn bird(bytes: &[u8]) {
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        if let BirdLine::Text(text) = BirdLine::parse(line) {
            bgp::bird_session(&text).into_iter().for_each(assert_one_word);
            std::hint::black_box(bgp::bird_prefix(&text));
        }
    }
}

pub(crate) fn frr(bytes: &[u8]) {
    let sessions = bgp::frr_sessions(bytes);
    assert_eq!(sessions.is_some(), bgp::frr_prefixes(bytes).is_some());
    for (_, peer) in sessions.into_iter().flatten() {
        assert_one_word(&peer);
    }
}

/// A session's name cannot end or extend the command that it becomes part of.
fn assert_one_word(name: &str) {
    assert!(
        !name.is_empty() && !name.contains(['\0', '\n', '\r', ' ', '\'']),
        "{name:?}"
    );
}
