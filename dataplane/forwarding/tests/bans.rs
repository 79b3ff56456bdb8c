//! Bans in the program.

use std::sync::Arc;

use guideway_forwarding::{Event, Reason};
use guideway_plan::ban::BanTable;
use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::values::{BanGateway, ForwardingMode};
use guideway_resources::resource::Ban;

use crate::bed::frames::syn;
use crate::bed::{Node, REDIRECT, client, mode, pool, socket, vip};

fn ban(cidrs: impl IntoIterator<Item = String>, gateway: Option<BanGateway>) -> Ban {
    let mut ban = Ban::default();
    ban.spec.cidrs = cidrs.into_iter().map(|cidr| cidr.try_into().expect("a CIDR")).collect();
    ban.spec.gateways.extend(gateway);
    ban
}

#[test]
fn the_program_agrees_with_the_table_after_each_change() {
    for (is_ipv4, bits, other_family) in [(true, 32, "::/0"), (false, 128, "0.0.0.0/0")] {
        let pool = pool(is_ipv4, &[1], mode(ForwardingMode::Nat));
        let node = Node::serving(socket(is_ipv4, Protocol::Tcp), pool, ClientSettings::default());
        node.forward(&syn(client(is_ipv4, 1000), vip(is_ipv4)));
        let listener = node.sessions().remove(0).listener;
        let gateway = |name: &str| {
            let (namespace, name) = (listener.namespace.clone(), name.to_owned());
            Some(BanGateway { namespace, name })
        };
        let cidrs = |step: usize, host_bits: u32| {
            let numbers = (0..120).step_by(step);
            numbers.map(move |number| format!("{}/{}", client(is_ipv4, number).ip(), bits - host_bits))
        };
        let rounds = [
            vec![
                ban(cidrs(3, 0), None),
                ban(cidrs(16, 2), None),
                ban([other_family.to_owned()], None),
            ],
            vec![ban(cidrs(6, 0), None), ban(cidrs(7, 1), gateway(&listener.gateway))],
            vec![
                ban(cidrs(5, 0), gateway(&listener.gateway)),
                ban(cidrs(1, 0), gateway("another")),
            ],
            Vec::new(),
        ];
        for (bans, port) in rounds.iter().zip(2000..) {
            let table = Arc::new(BanTable::new(bans, []));
            node.forwarder.set_bans(Arc::clone(&table));
            let mut refused = 0;
            for mut client in (0..120).map(|number| client(is_ipv4, number)) {
                client.set_port(port);
                let is_refused = node.run(&syn(client, vip(is_ipv4))).action != REDIRECT;
                assert_eq!(is_refused, table.is_banned(&listener, client.ip()), "{client}");
                refused += u32::from(is_refused);
            }
            assert!(refused < 120 && (refused == 0) == bans.is_empty(), "{refused}");
        }
        node.wait_for(Event::Refused(Reason::Banned));
    }
}
