//! The slot layout matches the golden files of the last release; see `docs/reference/compatibility.md`. The labels are the
//! release's names.

mod stream;

use std::mem::offset_of;
use std::time::Duration;

use crate::abi::{Flow, Record, cookie, flag, mode};
use crate::cookies;
use crate::term::{Intent, Term};

#[test]
#[expect(clippy::too_many_lines, reason = "a flat table")]
fn slot_layout_matches_the_release() {
    let offsets = [
        ("mapping.client.source", offset_of!(Flow, mapping.client.source)),
        (
            "mapping.client.destination",
            offset_of!(Flow, mapping.client.destination),
        ),
        (
            "mapping.client.source_port",
            offset_of!(Flow, mapping.client.source_port),
        ),
        (
            "mapping.client.destination_port",
            offset_of!(Flow, mapping.client.destination_port),
        ),
        ("mapping.client.protocol", offset_of!(Flow, mapping.client.protocol)),
        ("mapping.reply.source", offset_of!(Flow, mapping.reply.source)),
        ("mapping.reply.destination", offset_of!(Flow, mapping.reply.destination)),
        ("mapping.reply.source_port", offset_of!(Flow, mapping.reply.source_port)),
        (
            "mapping.reply.destination_port",
            offset_of!(Flow, mapping.reply.destination_port),
        ),
        ("mapping.reply.protocol", offset_of!(Flow, mapping.reply.protocol)),
        ("mapping.id", offset_of!(Flow, mapping.id)),
        ("mapping.initial", offset_of!(Flow, mapping.initial)),
        ("mapping.mode", offset_of!(Flow, mapping.mode)),
        ("mapping.why", offset_of!(Flow, mapping.why)),
        ("mapping.tries", offset_of!(Flow, mapping.tries)),
        ("mapping.client_prefix", offset_of!(Flow, mapping.client_prefix)),
        ("flags", offset_of!(Flow, flags)),
        ("ifindex", offset_of!(Flow, ifindex)),
        ("seen", offset_of!(Flow, seen)),
        ("bytes", offset_of!(Flow, bytes)),
        ("packets", offset_of!(Flow, packets)),
        ("sequence", offset_of!(Flow, sequence)),
        ("ack", offset_of!(Flow, ack)),
        ("connect_us", offset_of!(Flow, sample)),
        ("created", offset_of!(Flow, created)),
        ("carrier", offset_of!(Flow, carrier)),
        ("term", offset_of!(Flow, term)),
        ("listener", offset_of!(Flow, listener)),
        ("route", offset_of!(Flow, route)),
        ("end", size_of::<Flow>()),
    ];
    let pairs = [
        ("ACTIVE", flag::ACTIVE),
        ("SEEN", flag::SEEN),
        ("KNOWN", flag::KNOWN),
        ("FIN", flag::FIN),
        ("RST", flag::RST),
    ];
    let flags = [
        ("ENDPOINT_FIRST", flag::ENDPOINT_FIRST),
        ("HALF_OPEN", flag::HALF_OPEN),
        ("REFUSED", flag::REFUSED),
        ("CLOSED", flag::CLOSED),
        ("ABORTED", flag::ABORTED),
        ("STICKY", flag::STICKY),
        ("USED", flag::USED),
        ("CHANGED", flag::CHANGED),
        ("UNLINKED", flag::UNLINKED),
        ("REDISPATCHED", flag::REDISPATCHED),
        ("COUNTED", flag::COUNTED),
        ("EXPIRED", flag::EXPIRED),
    ];
    let modes = [
        ("NAT", mode::NAT),
        ("DIRECT_RETURN", mode::DIRECT_RETURN),
        ("AFFINITY", mode::AFFINITY),
    ];
    let mut layout = String::new();
    layout.extend(offsets.map(|(name, offset)| format!("offset {name} {offset}\n")));
    layout.extend(pairs.map(|(name, [client, endpoint])| format!("flag {name} {client:#x} {endpoint:#x}\n")));
    layout.extend(flags.map(|(name, bits)| format!("flag {name} {bits:#x}\n")));
    layout.extend(modes.map(|(name, value)| format!("mode {name} {value}\n")));
    assert_eq!(layout + &records_and_cookies(), golden("0.7.0/formats/slot-layout.txt"));
}

/// Any node must accept the SYN cookies of another.
#[test]
fn cookie_keys_match_the_release() {
    assert_eq!(cookie_keys(), golden("0.7.0/formats/syn-cookie-keys.txt"));
}

fn records_and_cookies() -> String {
    let offsets = [
        ("mapping.client.padding", offset_of!(Flow, mapping.client.padding)),
        ("mapping.reply.padding", offset_of!(Flow, mapping.reply.padding)),
        ("record.magic", offset_of!(Record, magic)),
        ("record.node", offset_of!(Record, node)),
        ("record.sequence", offset_of!(Record, sequence)),
        ("record.mapping", offset_of!(Record, mapping)),
        ("record.mac", offset_of!(Record, mac)),
    ];
    let flags = [
        ("UNVERIFIED_ACK", flag::UNVERIFIED_ACK),
        ("INCONCLUSIVE", flag::INCONCLUSIVE),
        ("STRAY_SYN", flag::STRAY_SYN),
        ("SECOND_STRAY_SYN", flag::SECOND_STRAY_SYN),
        ("GAP", flag::GAP),
        ("UNREPLICATED", flag::UNREPLICATED),
    ];
    let cookie = [
        ("BY_COOKIE", cookie::BY_COOKIE),
        ("SPLICED", cookie::SPLICED),
        ("WITH_TIMESTAMPS", cookie::WITH_TIMESTAMPS),
        ("HANDED_OVER", cookie::HANDED_OVER),
        ("HIDES_ECN", cookie::HIDES_ECN),
        ("QUIC_FLOW", cookie::QUIC_FLOW),
        ("NO_SCALE", cookie::NO_SCALE),
        ("COOKIE_MSS", cookie::COOKIE_MSS),
        ("COOKIE_SCALE_SHIFT", cookie::COOKIE_SCALE_SHIFT),
        ("COOKIE_SACK", cookie::COOKIE_SACK),
    ];
    let mut layout = String::new();
    layout.extend(offsets.map(|(name, offset)| format!("offset {name} {offset}\n")));
    layout.extend(flags.map(|(name, bits)| format!("flag {name} {bits:#x}\n")));
    layout.extend(cookie.map(|(name, bits)| format!("cookie {name} {bits:#x}\n")));
    let later_flags = [
        ("REQUESTED", flag::REQUESTED),
        ("EVICTED", flag::EVICTED),
        ("NO_SOCKET", flag::NO_SOCKET),
    ];
    layout.extend(later_flags.map(|(name, bits)| format!("flag {name} {bits:#x}\n")));
    let packed = |intent| -> u32 { bytemuck::cast(Term::FIRST.next(intent).pack()) };
    layout + &format!("term CLOSING {:#x}\n", packed(Intent::Close) - packed(Intent::Carry))
}

/// A line for the last second of an epoch and one for the first of the next: the time, the epoch and its key.
fn cookie_keys() -> String {
    let line = |seconds| {
        let epoch = cookies::epoch(Duration::from_secs(seconds));
        let [first, second] = cookies::key(b"sixteen byte key", epoch).key;
        format!("{seconds} {epoch} {first:016x} {second:016x}\n")
    };
    [1_799_999_999, 1_800_000_000].map(line).concat()
}

fn golden(file: &str) -> String {
    let path = format!("{}/../../chaos-tests/released/{file}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).expect("a golden file")
}
