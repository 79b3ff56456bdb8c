//! The `clsact` qdisc of an interface, and its tc filters.

use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::tc::{TcAttribute, TcFilterBpfOption, TcHandle, TcMessage, TcOption};

use crate::Netlink;

/// An empty filter chain that marks a qdisc as Guideway's. The process that removes the qdisc is seldom the one that added it.
const OWN_CHAIN: u32 = 26_487;

/// A tc filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filter {
    /// Lower numbers run first.
    pub priority: u16,
    /// The minor number of its handle.
    pub handle: u16,
    /// The ID of its BPF program, if it has one.
    pub program: Option<u32>,
}

impl Filter {
    fn parse(message: TcMessage) -> Filter {
        let options = message.attributes.into_iter().filter_map(|attribute| match attribute {
            TcAttribute::Options(options) => Some(options),
            _ => None,
        });
        Filter {
            priority: TcHandle::from(message.header.info).major,
            handle: message.header.handle.minor,
            program: options.flatten().find_map(|option| match option {
                TcOption::Bpf(TcFilterBpfOption::ProgId(id)) => Some(id),
                _ => None,
            }),
        }
    }
}

impl Netlink {
    /// The tc filters at an interface's ingress or egress.
    pub fn filters(&self, interface: u32, is_egress: bool) -> io::Result<Vec<Filter>> {
        let mut filters = Vec::new();
        let request = RouteNetlinkMessage::GetFilter(at_hook(interface, is_egress));
        self.request(request, NLM_F_DUMP, |message| {
            if let RouteNetlinkMessage::NewFilter(message) = message {
                filters.push(Filter::parse(message));
            }
        })?;
        Ok(filters)
    }

    /// Deletes a filter that [`Netlink::filters`] has listed.
    pub fn delete_filter(&self, interface: u32, is_egress: bool, filter: &Filter) -> io::Result<()> {
        let mut request = at_hook(interface, is_egress);
        request.header.info = u32::from(filter.priority) << 16;
        request.header.handle = TcHandle::from(u32::from(filter.handle));
        self.request(RouteNetlinkMessage::DelFilter(request), NLM_F_ACK, drop)
    }

    /// Adds the qdisc as Guideway's. Fails if the interface has one.
    pub fn add_clsact(&self, interface: u32) -> io::Result<()> {
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
        self.request(RouteNetlinkMessage::NewQdisc(qdisc(interface)), flags, drop)?;
        self.request(RouteNetlinkMessage::NewChain(own_chain(interface)), flags, drop)
    }

    /// Deletes a qdisc of [`Netlink::add_clsact`]. If it has filters, it is left to the program that has added those.
    pub fn remove_own_clsact(&self, interface: u32) -> io::Result<()> {
        let unmark = RouteNetlinkMessage::DelChain(own_chain(interface));
        let is_own = self.request(unmark, NLM_F_ACK, drop).is_ok();
        if is_own && self.filters(interface, false)?.is_empty() && self.filters(interface, true)?.is_empty() {
            self.request(RouteNetlinkMessage::DelQdisc(qdisc(interface)), NLM_F_ACK, drop)?;
        }
        Ok(())
    }
}

fn qdisc(interface: u32) -> TcMessage {
    let mut message = TcMessage::with_index(interface.cast_signed());
    message.header.parent = TcHandle::CLSACT;
    message.header.handle = TcHandle::new(TcHandle::CLSACT.major, 0);
    message.attributes.push(TcAttribute::Kind("clsact".to_owned()));
    message
}

fn at_hook(interface: u32, is_egress: bool) -> TcMessage {
    let mut message = TcMessage::with_index(interface.cast_signed());
    let minor = if is_egress {
        TcHandle::MIN_EGRESS
    } else {
        TcHandle::MIN_INGRESS
    };
    message.header.parent = TcHandle::new(TcHandle::CLSACT.major, minor);
    message
}

fn own_chain(interface: u32) -> TcMessage {
    let mut message = at_hook(interface, false);
    message.attributes.push(TcAttribute::Chain(OWN_CHAIN));
    message
}
