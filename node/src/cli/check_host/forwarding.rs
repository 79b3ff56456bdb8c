//! The kernel version and capabilities that kernel forwarding needs.

use super::item::{Item, Subject, Verdict};

pub(super) static FORWARDING: Subject = Subject {
    name: "kernel forwarding",
    title: "kernel forwarding",
    wanted: "Linux 6.1 or newer, CAP_BPF and CAP_NET_ADMIN",
    why: "without them a node cannot serve NAT and DirectReturn routes, and moving a floating address resets its proxied connections",
    set: "AmbientCapabilities=CAP_BPF CAP_NET_ADMIN in the systemd unit, the same in CapabilityBoundingSet, and SystemCallFilter=bpf",
};

pub(super) fn item() -> Item {
    match guideway_forwarding::missing_prerequisite() {
        Some(missing) => FORWARDING.found(Verdict::Change, format!("not available to this process: {missing}")),
        None => FORWARDING.found(
            Verdict::Ok,
            "available to this process; a service has its own capabilities",
        ),
    }
}
