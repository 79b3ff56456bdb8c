//! The peer RPCs match the golden file of the last release; see `docs/reference/compatibility.md`.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{RpcRequest, RpcResponse, encode};

/// Each line is `request` or `response`, then the message.
#[test]
fn messages_match_the_release() {
    let golden = include_str!("../../../chaos-tests/released/0.7.0/formats/peer-rpc.txt");
    assert_eq!(golden.lines().count(), 46);
    for line in golden.lines() {
        match line.split_once(' ') {
            Some(("request", json)) => assert_round_trip::<RpcRequest>(json),
            Some(("response", json)) => assert_round_trip::<RpcResponse>(json),
            _ => panic!("neither a request nor a response: {line}"),
        }
    }
}

fn assert_round_trip<T: Serialize + DeserializeOwned>(json: &str) {
    let message: T = serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {json}"));
    let parse = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).expect("JSON");
    assert_eq!(parse(&encode(&message)), parse(json.as_bytes()));
}
