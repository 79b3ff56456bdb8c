//! Has the C compiler check the Rust layouts and constants against the program's source.

use std::io::Write;
use std::process::{Command, Stdio};

use guideway_accounting::{handover, measurement};

use super::*;

pub(super) struct Layout {
    pub(super) name: &'static str,
    pub(super) size: usize,
    /// Name, offset and size.
    pub(super) fields: &'static [(&'static str, usize, usize)],
}

fn snake_case(name: &str) -> String {
    let letters = name.char_indices().flat_map(|(index, letter)| {
        (index > 0 && letter.is_uppercase())
            .then_some('_')
            .into_iter()
            .chain(letter.to_lowercase())
    });
    letters.collect()
}

/// `NAME == value` for constants that have the same name in both languages.
macro_rules! constants {
    ($($module:ident: $($name:ident)*;)*) => {
        [$($(format!("{} == {}", stringify!($name), $module::$name),)*)*]
    };
}

#[test]
fn layouts_and_constants_match_the_program() {
    let mut claims = Vec::from(constants! {
        self: MAX_SOURCES MAX_PEERS MAX_TABLES MAX_ROUTES WINDOW OPERATIONS MARK_LOCAL FIRST_PORT FROM_CLIENT FROM_ENDPOINT PROXIED_KEY;
        self: RECORD_MAGIC FOR_SLOTS FOR_HALF_OPEN SPARE LEASED FOR_DATA FOR_NEW_FLOWS;
        cookie: BY_COOKIE SPLICED WITH_TIMESTAMPS NO_SCALE COOKIE_MSS COOKIE_SCALE_SHIFT COOKIE_SACK;
        cookie: HANDED_OVER HIDES_ECN QUIC_FLOW;
        self: QUIC_IDS RECENT_CLIENTS AWAITS_REQUEST RESPONSES LONG_TIME LONG_TIME_SHIFT;
        measurement: CLOSING_BYTES TLS_ALERT_BYTES TLS_EXTRA_RESPONSES;
        config_flag: HAS_HANDOVERS;
        trace: TRACE_TCP TRACE_UDP TRACE_PORTLESS TRACE_DATA LATER_FRAGMENT ICMP_ERROR INVALID_HEADERS TC_ACT_UNSPEC TC_ACT_SHOT;
        address_flag: HANDS_OVER HAS_UNDECIDED HAS_LOST HAS_PAUSED;
        self: UNDECIDED_KEY SOURCE_LISTS;
        handover: OMIT_OPTIONS OMIT_TIMESTAMPS OMIT_SACK;
        self: MARK_TRANSPARENT TO_FIREWALL FROM_FIREWALL PACKET_FORMS;
        transparent: FOR_HOST FOR_PORT FOR_PORTS ENDPOINT_HOST OWN_HOST PEER_HOST PROBE_HOST FIRST_PROBE_PORT PROBE_PORTS;
        listener_flag: PRESERVES_CLIENT HAS_ACTIVE_CHECK KERNEL_ONLY BEHIND_FIREWALL;
        config_flag: HAS_RETURN_PATHS HAS_CLUSTER_LIMITS;
        endpoint_flag: COUNTS_REPLICAS;
        allowance_flag: UNDER_PRESSURE WAS_FLOODED;
        flag: ENDPOINT_FIRST HALF_OPEN REFUSED CLOSED ABORTED STICKY USED CHANGED UNLINKED REDISPATCHED;
        flag: UNVERIFIED_ACK INCONCLUSIVE STRAY_SYN SECOND_STRAY_SYN GAP UNREPLICATED EXPIRED NO_SOCKET;
        listener_flag: SAME_PORT DROP_REFUSED HAS_PINS HAS_PROXIED ANY_PORT UNBOUND WAITS_AT_LIMIT;
        listener_flag: HAS_CLIENT_EJECTIONS EVICTS_FLOWS EVICTS_AT_LIMIT;
        config_flag: HAS_ROUTES SHARES_SOURCES HAS_COOKIES ODD_EPOCH;
        endpoint_flag: READY DRAINING WAITS STANDBY AVOIDED;
        address_flag: FORWARDED SOURCE LOCAL HOME EXCLUSIVE HELD;
    });
    claims.push(format!(
        "sizeof(union chunk) == {CHUNK_BYTES} && COUNTERS == {}",
        Counter::ALL.len()
    ));
    let udp_ports = guideway_plan::plan::BackendSettings::TRANSPARENT_UDP_PORTS;
    claims.push(format!("FIRST_TRANSPARENT_PORT == {}", udp_ports.start()));
    claims.push(format!(
        "MAX_BANS == 2 * {}",
        guideway_resources::resource::Ban::MAX_ENTRIES
    ));
    claims.push(format!("MAX_TRACES == {}", guideway_plan::trace::MAX_TRACES));
    for (counter, _) in Counter::ALL {
        claims.push(format!(
            "{} == {}",
            snake_case(&format!("{counter:?}")).to_uppercase(),
            counter as u32
        ));
    }
    for layout in LAYOUTS {
        let name = format!("struct {}", snake_case(layout.name));
        claims.push(format!("sizeof({name}) == {}", layout.size));
        for (field, offset, size) in layout.fields {
            // In C these are in the kernel's `struct bpf_redir_neigh`.
            let path = if layout.name == "Hop" && *offset > 0 {
                "next."
            } else {
                ""
            };
            claims.push(format!(
                "__builtin_offsetof({name}, {path}{field}) == {offset} && sizeof((({name} *)0)->{path}{field}) == {size}"
            ));
        }
    }
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/bpf/forward.c");
    let mut compiler = Command::new("cc");
    compiler.args(["-std=gnu23", "-fsyntax-only", "-w", "-include", program, "-xc", "-"]);
    let mut compiler = compiler.stdin(Stdio::piped()).spawn().expect("a C compiler");
    for claim in claims {
        let input = compiler.stdin.as_mut().expect("a pipe");
        writeln!(input, "static_assert({claim}, {claim:?});").expect("the compiler reads");
    }
    assert!(compiler.wait().expect("it exits").success());
}
