//! The columns of IPAddressPools and FloatingAddresses.

use serde_json::Value;

use super::Column;
use super::cells::{condition, items, plain, short_list, since, text};
use super::kinds::{AGE, NAME, column, wide};

pub(super) static POOL: &[Column] = &[
    NAME,
    column("Addresses", "Addresses, ranges and CIDRs of the pool.", |object| {
        short_list(items(object, "/spec/addresses").map(plain))
    }),
    column("Announce", "How traffic reaches the nodes.", |object| {
        text(object, "/spec/announce")
    }),
    column("Assigned", "Addresses in use.", |object| count(object, "assigned")),
    column("Available", "Addresses not in use.", |object| {
        count(object, "available")
    }),
    AGE,
    wide("Spread", "Whether the addresses are spread over the nodes.", |object| {
        Value::from((object["spec"]["placement"]["spread"] == true).to_string())
    }),
    wide("Preferred", "The nodes that should own the addresses.", |object| {
        short_list(items(object, "/spec/placement/preferredNodes").map(plain))
    }),
    wide("Hook", "The hook that moves the addresses.", |object| {
        text(object, "/spec/hook")
    }),
];

pub(super) static FLOATING_ADDRESS: &[Column] = &[
    NAME,
    column("Pool", "IPAddressPool that the address is allocated from.", |object| {
        text(object, "/status/pool")
    }),
    column("User", "The objects that use it.", |object| {
        short_list(
            items(object, "/status/users").map(|user| match user["namespace"].as_str() {
                Some(namespace) => format!("{}/{namespace}/{}", plain(&user["kind"]), plain(&user["name"])),
                None => plain(&user["kind"]),
            }),
        )
    }),
    column(
        "Owner",
        "The node that owns the address; with BGP, every node that announces it.",
        |object| short_list(items(object, "/status/nodes").map(plain)),
    ),
    column(
        "Status",
        "Announced, or the reason of the first condition that is not True.",
        |object| {
            let failed = items(object, "/status/conditions").find(|condition| condition["status"] != "True");
            match failed {
                Some(failed) => text(failed, "/reason"),
                None if object["status"]["announce"] == "None" => Value::from("External"),
                None => Value::from("Announced"),
            }
        },
    ),
    column("Last Move", "Time since the owner last changed.", |object| {
        since(object, "/status/lastMove/time", "<none>")
    }),
    column("Reason", "Reason for the last owner change.", |object| {
        text(object, "/status/lastMove/reason")
    }),
    AGE,
    wide("Successors", "The nodes that can take over, in order.", |object| {
        short_list(items(object, "/status/successors").map(plain))
    }),
    wide("Announced", "Whether the address is reachable by clients.", |object| {
        condition(object, "/status/conditions", "Announced")
    }),
    wide("Unstable", "The nodes that placement avoids after a fault.", |object| {
        short_list(items(object, "/status/placement/unstable").map(plain))
    }),
    wide("Hook", "The result of the owner's last hook call.", |object| {
        text(object, "/status/hook/state")
    }),
];

fn count(object: &Value, field: &str) -> Value {
    Value::from(object["status"][field].as_u64().unwrap_or(0).to_string())
}
