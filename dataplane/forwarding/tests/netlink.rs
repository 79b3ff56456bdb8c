//! Netlink dumps of a table that changes meanwhile.

use std::io::ErrorKind;

use guideway_netlink::Netlink;
use guideway_netns::Namespace;
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::AddressMessage;

/// The kernel sends this many in several batches.
const ADDRESSES: usize = 2000;

#[test]
fn dump_that_a_change_interrupts_is_an_error() {
    let host = Namespace::new();
    host.run(&format!(
        "for n in $(seq {ADDRESSES}); do echo address add 198.18.$((n / 256)).$((n % 256))/32 dev lo; done | ip -batch -"
    ));
    let netlink = host.within(Netlink::open).expect("a socket");
    let dump = RouteNetlinkMessage::GetAddress(AddressMessage::default());
    let mut has_changed = false;
    let result = netlink.request_while(dump, NLM_F_DUMP, |_| {
        if !std::mem::replace(&mut has_changed, true) {
            host.ip("address delete 198.18.0.1/32 dev lo");
        }
        true
    });
    assert_eq!(result.map_err(|error| error.kind()), Err(ErrorKind::Interrupted));
    assert!(netlink.addresses().expect("a whole dump").len() >= ADDRESSES - 1);
}
