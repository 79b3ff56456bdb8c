//! Promise: a node hands over to, and takes over from, a process that speaks the upgrade protocol of the last release, at
//! that release's cluster level.
//!
//! `formats/handover-protocol.txt` has the frames of an upgrade of the release, one per line: the sender, the number of file
//! descriptors, the payload in hexadecimal or `-`, and the message. The tests play one side against the real binary.
//! It also has an old process's request for leases, and the response of a node with the release's data.

use std::fs;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::released::data;
use guideway_chaos_tests::{Addresses, repository, wait};
use serde_json::{Value, json};

const RELEASE: &str = "0.7.0";

/// Fields whose values differ between runs; only their types are compared.
const VARIABLE: [&str; 9] = [
    "applied",
    "clock_origin",
    "data_dir",
    "incarnation",
    "is_caught_up",
    "nanos",
    "pid",
    "secs",
    "version",
];

#[test]
fn node_delegates_leases_to_a_released_process() {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut node = released_node(directory.path(), &addresses);
    node.start();
    let expected = outline(golden("lease-response"));
    wait::until("the released lease", || {
        let mut control = connect(&node);
        let request = encode(&golden("lease-request"));
        control.write_all(&request).expect("an open socket");
        let response = outline(read_frame(&mut control));
        (response == expected).then_some(()).ok_or(format!("{response:?}"))
    });
}

fn connect(node: &Member) -> UnixStream {
    let control = wait::until("the control socket", || {
        UnixStream::connect(node.data_dir().join("control.sock")).map_err(|error| error.to_string())
    });
    control.set_read_timeout(Some(wait::DEADLINE)).expect("a timeout");
    control
}

#[test]
fn node_hands_over_to_the_release() {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let [script, replies, received] = ["new", "new.in", "new.out"].map(|name| directory.path().join(name));
    fs::write(replies, encode(&golden("new"))).expect("a writable directory");
    // The standard input of the new process is the socket.
    fs::write(&script, "#!/bin/sh\ncat \"$0.in\" >&0\nexec cat >\"$0.out\"\n").expect("a writable directory");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).expect("an own file");
    let mut node = released_node(directory.path(), &addresses);
    node.start();

    let mut request = golden("request");
    (request[0].message["binary"], request[0].message["config"]) = (json!(script), json!(node.config()));
    let mut control = connect(&node);
    control.write_all(&encode(&request)).expect("an open socket");
    assert_eq!(outline(read_frame(&mut control)), outline(golden("response")));

    let frames = wait::until("the commit", || {
        let mut file = fs::File::open(&received).map_err(|error| error.to_string())?;
        let frames = outline(std::iter::from_fn(|| read_frame(&mut file)));
        match frames.last() {
            Some((message, _)) if message == "Commit" => Ok(frames),
            _ => Err(format!("{frames:?}")),
        }
    });
    assert_eq!(frames, outline(golden("old")));
}

#[test]
fn node_takes_over_from_the_release() {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let node = released_node(directory.path(), &addresses);
    let mut frames = golden("old");
    for offer in frames.iter_mut().filter_map(|frame| frame.message.get_mut("Offer")) {
        (offer["data_dir"], offer["clock_origin"]) = (json!(node.data_dir()), json!(0));
    }
    let (mut channel, stdin) = UnixStream::pair().expect("a socket pair");
    channel.set_read_timeout(Some(wait::DEADLINE)).expect("a timeout");
    channel.write_all(&encode(&frames)).expect("an open socket");
    let expected = golden("new");
    let mut process = node
        .command(&["run", "--handover"])
        .stdin(OwnedFd::from(stdin))
        .spawn()
        .expect("a process");
    let replies = outline(std::iter::from_fn(|| read_frame(&mut channel)).take(expected.len()));
    process.kill().expect("an own process");
    process.wait().expect("an exit status");
    assert_eq!(replies, outline(expected));
}

#[test]
fn node_refuses_to_take_over_a_cluster_below_the_served_level() {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let node = released_node(directory.path(), &addresses);
    let mut frames = golden("old");
    for offer in frames.iter_mut().filter_map(|frame| frame.message.get_mut("Offer")) {
        (offer["data_dir"], offer["cluster_level"]) = (json!(node.data_dir()), json!(11));
    }
    let (mut channel, stdin) = UnixStream::pair().expect("a socket pair");
    channel.set_read_timeout(Some(wait::DEADLINE)).expect("a timeout");
    channel.write_all(&encode(&frames)).expect("an open socket");
    let mut command = node.command(&["run", "--handover"]);
    let output = command.stdin(OwnedFd::from(stdin)).output().expect("a process");
    assert!(!output.status.success());

    // The refusal is the first reply, so the old process has closed nothing.
    let reply = read_frame(&mut channel).expect("a reply").message;
    let reason = reply["Failed"]["reason"].as_str().expect("a refusal");
    for part in [
        "is at level 11",
        "every node to 0.7.0",
        "`guideway cluster finalize`",
        "stop all nodes",
    ] {
        assert!(reason.contains(part), "{reason}");
    }
}

struct Frame {
    message: Value,
    payload: Vec<u8>,
    descriptors: usize,
}

fn fixtures() -> PathBuf {
    repository::root().join("chaos-tests/released").join(RELEASE)
}

/// A node with the release's data, and so at its cluster level.
fn released_node(directory: &Path, addresses: &Addresses) -> Member {
    let node = Member::prepare(directory, data::NODE, addresses.base());
    data::unpack(&fixtures(), node.data_dir());
    node
}

fn golden(sender: &str) -> Vec<Frame> {
    let text = fs::read_to_string(fixtures().join("formats/handover-protocol.txt")).expect("a golden file");
    let lines = text.lines().map(|line| line.splitn(4, ' ').collect::<Vec<_>>());
    let frames = lines.filter(|fields| fields[0] == sender).map(|fields| Frame {
        descriptors: fields[1].parse().expect("a number"),
        payload: from_hex(fields[2].trim_start_matches('-')),
        message: serde_json::from_str(fields[3]).expect("JSON"),
    });
    let frames: Vec<Frame> = frames.collect();
    assert!(!frames.is_empty(), "no frame from {sender}");
    frames
}

/// Omits the file descriptors, so a new process binds its own sockets.
fn encode(frames: &[Frame]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for frame in frames {
        let message = frame.message.to_string();
        for length in [message.len(), frame.payload.len(), 0] {
            bytes.extend(u32::try_from(length).expect("a short frame").to_be_bytes());
        }
        bytes.extend(message.bytes());
        bytes.extend(&frame.payload);
    }
    bytes
}

fn read_frame(from: &mut impl Read) -> Option<Frame> {
    let mut read = |length: usize| {
        let mut bytes = vec![0; length];
        from.read_exact(&mut bytes).ok().map(|()| bytes)
    };
    let mut length = || Some(u32::from_be_bytes(read(4)?.try_into().ok()?) as usize);
    let (message, payload, descriptors) = (length()?, length()?, length()?);
    let (message, payload) = (serde_json::from_slice(&read(message)?).ok()?, read(payload)?);
    // One byte carries each batch of SCM_MAX_FD file descriptors.
    read(descriptors.div_ceil(253))?;
    Some(Frame {
        message,
        payload,
        descriptors,
    })
}

/// Each message with its number of file descriptors. Consecutive parts count as one, because they depend on threads and listeners.
fn outline(frames: impl IntoIterator<Item = Frame>) -> Vec<(Value, usize)> {
    let mut outline: Vec<_> = frames
        .into_iter()
        .map(|frame| (frame.message, frame.descriptors))
        .collect();
    outline.dedup_by(|(next, _), (first, _)| next == "Part" && first == "Part");
    outline
        .iter_mut()
        .for_each(|(message, _)| clear_variable_fields(message));
    outline
}

fn clear_variable_fields(message: &mut Value) {
    message
        .as_array_mut()
        .into_iter()
        .flatten()
        .for_each(clear_variable_fields);
    for (name, value) in message.as_object_mut().into_iter().flatten() {
        match (VARIABLE.contains(&name.as_str()), &*value) {
            (true, Value::Bool(_)) => *value = json!(false),
            (true, Value::Number(_)) => *value = json!(0),
            (true, Value::String(_)) => *value = json!(""),
            _ => clear_variable_fields(value),
        }
    }
}

fn from_hex(text: &str) -> Vec<u8> {
    let byte = |offset| u8::from_str_radix(&text[offset..][..2], 16).expect("hexadecimal digits");
    (0..text.len()).step_by(2).map(byte).collect()
}
