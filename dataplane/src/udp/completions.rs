//! The datagrams that io_uring has received.

use std::net::SocketAddr;

use super::outbox::Reply;
use super::{Arrival, Flows};
use crate::core::close_reason::CloseReason;
use crate::core::flow::{Event, Step};
use crate::core::flow_id::FlowId;
use crate::core::session::Side;
use crate::core::slab::Key;
use crate::io::send_batch;
use crate::io::token::Token;
use crate::io::udp_socket::{enable_gro, is_icmp};
use crate::io::uring::reactor::Reactor;
use crate::io::uring::{Completion, Metadata};

impl Flows {
    /// Handles UDP completions and queues the resulting sends.
    #[inline(never)]
    pub(crate) fn collect(&mut self, ring: &mut Option<Reactor>) {
        let Some(reactor) = ring.as_mut() else { return };
        if reactor.pending.is_empty() {
            return;
        }
        let mut batch = std::mem::take(&mut self.completions);
        std::mem::swap(&mut batch, &mut reactor.pending);
        for completion in batch.drain(..) {
            match Token::decode(completion.user_data) {
                Token::UdpListener(index) => self.on_listener_completion(ring, index, completion),
                Token::Flow(key) => self.on_flow_completion(ring, key, completion),
                _ => {}
            }
        }
        self.completions = batch;
        self.forward(ring, None);
        self.sender.send_replies(&mut self.state, &mut self.driver, ring);
    }

    /// Handles a receive completion of a listener socket.
    fn on_listener_completion(&mut self, ring: &mut Option<Reactor>, index: u32, completion: Completion) {
        let Some(reactor) = ring.as_mut() else { return };
        self.driver.spent.extend(completion.buffer);
        let Some(listener) = self.state.listeners.key(index) else {
            return;
        };
        self.driver.mark_active(&mut self.state, listener);
        if !completion.more {
            self.driver.ended.push(Token::UdpListener(index));
        }
        // An error concerns one datagram and is reported once. On `ENOBUFS`, datagrams wait in the socket.
        let (Ok(length), Some(buffer)) = (completion.result, completion.buffer) else {
            return;
        };
        let received = reactor.ring.received(buffer, length, Metadata::Sender);
        let (Some(found), Some(received)) = (self.state.listeners.get(listener), received) else {
            return;
        };
        let Some(client) = received.sender else { return };
        let dialled = received.control.dialled().unwrap_or(found.address.ip());
        self.handle_arrival(
            ring,
            Arrival {
                listener,
                id: FlowId::new(client, SocketAddr::new(dialled, found.address.port())),
                segment: received
                    .control
                    .segment()
                    .filter(|segment| usize::from(*segment) < received.bytes.len()),
                range: received.bytes,
                handed: false,
                is_retry: false,
                guard: None,
                quic: None,
            },
            None,
        );
    }

    /// Handles a receive completion of a flow's socket.
    fn on_flow_completion(&mut self, ring: &mut Option<Reactor>, key: Key, completion: Completion) {
        let now = self.state.clock.now();
        let Some(reactor) = ring.as_mut() else { return };
        self.driver.spent.extend(completion.buffer);
        let Some(record) = self.state.records.get_mut(key) else {
            if !completion.more {
                self.driver.finish_close(completion.user_data, &self.state.shared);
            }
            return;
        };
        if !completion.more {
            record.armed = false;
            self.driver.ended.push(Token::Flow(key));
        }
        let (length, buffer) = match (completion.result, completion.buffer) {
            (Ok(length), Some(buffer)) => (length, buffer),
            (Err(errno), _) if is_icmp(errno) => {
                record.read_errors(&mut self.state.stats);
                self.state.retries.schedule(record);
                return;
            }
            _ => return,
        };
        let Some(received) = reactor.ring.received(buffer, length, Metadata::Control) else {
            return;
        };
        let segment = received
            .control
            .segment()
            .filter(|segment| usize::from(*segment) < received.bytes.len());
        // A second reply in one batch suggests that GRO will pay off.
        if record.round == self.round && !record.has_gro {
            record.has_gro = true;
            enable_gro(&record.socket);
        }
        record.round = self.round;
        let datagrams = u32::try_from(send_batch::count(received.bytes.len(), segment)).unwrap_or(u32::MAX);
        let step = record.flow.on(Event::Replies(datagrams), now);
        record.count_replies(datagrams, received.bytes.len(), &mut self.state.stats);
        if record.learn_from_replies(reactor.ring.bytes(), &received.bytes, segment) {
            record.publish(&self.state.shared, self.state.worker_index, key);
        }
        let replies = (received.bytes, segment);
        if let Some(range) = record.filter_replies(reactor.ring.bytes(), replies, &mut self.state.stats, now) {
            self.sender.outbox.push_external(Reply {
                flow: key,
                listener: record.listener,
                id: record.id,
                range,
                segment,
                no_gso: record.no_gso[Side::Client.index()],
            });
        }
        if step == Step::DeliverLast {
            self.close(ring, key, CloseReason::RepliesDone);
        }
    }
}
