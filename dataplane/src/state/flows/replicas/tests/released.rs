//! The stream of proxied UDP flows matches the golden file of the last release; see `docs/reference/compatibility.md`.
//!
//! A line of `udp-flows.txt` is a request and its response in hexadecimal, as [`capture`] got them from that release.

use serde_json::json;

use super::*;

/// A request as the release declares it: version, node, session, sequence number, whether it starts the session, and changes.
type Request = (u8, u64, u64, u64, bool, Vec<Change>);
/// Flow key, slot, and for an open flow its pool, endpoint, idle timeout and QUIC state, with its age.
type Change = (
    [u8; FlowKey::LENGTH],
    (u16, u32, u32),
    Option<(u32, SocketAddr, u32, Option<Quic>, u64)>,
);
/// Server name, ALPN protocols, issued IDs, their length, and the server ID.
type Quic = (Option<String>, Option<String>, Vec<Id>, Option<u8>, Option<Id>);
type Id = (u8, [u8; 20]);

#[test]
fn released_stream_is_accepted() {
    let (peer, golden) = (table(), golden());
    let [start, additions, removal, unknown_session] = &golden[..] else {
        panic!("{} exchanges", golden.len());
    };
    let receive = |(request, response): &(Vec<u8>, Vec<u8>)| assert_eq!(peer.receive(request), response);
    receive(unknown_session);
    receive(start);
    receive(additions);
    for (flow, _, replica) in flows() {
        assert_eq!(json!(peer.of_flow(flow)), json!([replica]));
    }
    receive(removal);
    assert_eq!(flows().map(|(flow, ..)| peer.of_flow(flow).len()), [0, 1]);
}

#[test]
fn output_matches_the_release() {
    let normalize = |(request, response): (Vec<u8>, Vec<u8>)| {
        let (mut request, rest): (Request, _) = postcard::take_from_bytes(&request).expect("a request");
        // The session is random, and the ages depend on the clock.
        request.2 = 0;
        let open = request.5.iter_mut().filter_map(|(.., replica)| replica.as_mut());
        open.for_each(|(.., age)| *age = 0);
        (request, rest.to_vec(), response)
    };
    let [actual, released] = [capture(), golden()].map(|all| Vec::from_iter(all.into_iter().map(normalize)));
    assert_eq!(actual, released);
}

/// Starts a session, adds [`flows`], removes the first, and repeats that to a peer without the session.
fn capture() -> Vec<(Vec<u8>, Vec<u8>)> {
    let (own, peer, mut cursor) = (table(), table(), ReplicationCursor::new(NodeId(7)));
    let mut exchange = || {
        let batch = own.next_batch(&mut cursor, false);
        let response = peer.receive(&batch.request);
        assert!(own.acknowledge(&mut cursor, &batch, response));
        (batch.request, response.to_vec())
    };
    let start = exchange();
    for (flow, slot, replica) in flows() {
        own.publish(flow, slot, replica);
    }
    let additions = exchange();
    let [(flow, slot, _), _] = flows();
    own.withdraw(flow, slot);
    let removal = exchange();
    let unknown_session = (removal.0.clone(), table().receive(&removal.0).to_vec());
    vec![start, additions, removal, unknown_session]
}

/// A plain flow over IPv4, and a QUIC flow over IPv6.
fn flows() -> [(FlowKey, Slot, Replica); 2] {
    let id = |length: u8, byte: u8| json!({"length": length, "bytes": Vec::from_iter((0..20).map(|at| byte * u8::from(at < length)))});
    let ids = json!({"issued": [id(8, 0xa1), id(8, 0xa2)], "length": 8, "server_id": id(4, 0xb1)});
    let state = json!({"name": "shop.test", "protocols": "h3,hq-interop", "ids": ids});
    let quic = Replica {
        pool: PoolNumber(70_000),
        endpoint: "[2001:db8::11]:8443".parse().expect("an address"),
        idle_seconds: 30,
        quic: Some(serde_json::from_value(state).expect("QUIC state")),
        ..replica(1)
    };
    let client = "[2001:db8:9::1]:40000".parse().expect("an address");
    let key = Key {
        index: 300,
        generation: 4,
    };
    [
        (flow(30_000), slot(5), replica(2)),
        (FlowKey::five_tuple(Protocol::Udp, 443, client), Slot::new(3, key), quic),
    ]
}

fn golden() -> Vec<(Vec<u8>, Vec<u8>)> {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../chaos-tests/released/0.7.0/formats/udp-flows.txt"
    );
    let text = std::fs::read_to_string(path).expect("a golden file");
    let lines = text.lines().map(|line| line.split_once(' ').expect("two fields"));
    lines
        .map(|(request, response)| (from_hex(request), from_hex(response)))
        .collect()
}

fn from_hex(text: &str) -> Vec<u8> {
    let byte = |offset| u8::from_str_radix(&text[offset..][..2], 16).expect("hexadecimal digits");
    (0..text.len()).step_by(2).map(byte).collect()
}
