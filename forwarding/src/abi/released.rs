//! The slot layout matches the golden file of Guideway 0.2.0; see `docs/compatibility.md`. The labels are that release's names.

use std::mem::offset_of;

use super::{Flow, flag, mode};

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
        ("connect_us", offset_of!(Flow, connect_us)),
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
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../chaos-tests/released/0.2.0/formats/slot-layout.txt"
    );
    assert_eq!(layout, std::fs::read_to_string(path).expect("a golden file"));
}
