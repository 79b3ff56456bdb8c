//! Batches outgoing datagrams per flow and per listener socket, and sends them.

use std::ops::Range;

use rustix::net::SendFlags;

use crate::core::flow_id::FlowId;
use crate::core::session::Side;
use crate::core::slab::Key;
use crate::io::neighbors::Unresolved;
use crate::io::recv_batch::BATCH;
use crate::io::send_batch::{self, Addressing, Messages, Report, SendBatch};
use crate::io::udp_socket::is_icmp;
use crate::io::uring::reactor::Reactor;
use crate::udp::driver::Driver;
use crate::udp::listener_socket::ListenerSocket;
use crate::udp::outbox::Outbox;
use crate::udp::send_queue::shed_unresolved;
use crate::udp::state::UdpState;
use crate::udp::stats::drop_reason;

/// The send path in both directions. Its buffers are reused between batches.
pub(super) struct Sender {
    /// Replies that wait for [`Sender::send_replies`].
    pub(super) outbox: Outbox,
    /// Client datagrams that wait for [`Sender::forward`], in arrival order.
    queue: Vec<Queued>,
    /// The datagrams of the flow that is being sent.
    gathered: Vec<Range<usize>>,
    /// Scratch space for datagrams with PROXY headers.
    with_headers: Vec<u8>,
    batch: Messages,
    send_batch: SendBatch,
    unresolved: Unresolved,
}

/// One datagram or GRO batch that is queued for a flow.
#[derive(Debug)]
struct Queued {
    /// `None` once it is sent.
    flow: Option<Key>,
    range: Range<usize>,
    segment: Option<u16>,
}

impl Sender {
    pub(super) fn new() -> Sender {
        Sender {
            outbox: Outbox::new(),
            queue: Vec::with_capacity(BATCH),
            gathered: Vec::new(),
            with_headers: Vec::new(),
            batch: Messages::default(),
            send_batch: SendBatch::new(),
            unresolved: Unresolved::default(),
        }
    }

    /// Queues a client's datagrams for the endpoint of `flow`.
    pub(super) fn queue(&mut self, flow: Key, range: Range<usize>, segment: Option<u16>) {
        self.queue.push(Queued {
            flow: Some(flow),
            range,
            segment,
        });
    }

    /// Sends the queued datagrams to their endpoints. Their bytes are in `buffer`, or in the ring's buffers if it is
    /// `None`.
    pub(super) fn forward(
        &mut self,
        state: &mut UdpState,
        driver: &mut Driver,
        ring: &mut Option<Reactor>,
        buffer: Option<&[u8]>,
    ) {
        for index in 0..self.queue.len() {
            let Some(flow) = self.queue[index].flow else { continue };
            self.gather(flow, index);
            let Some(record) = state.records.get_mut(flow) else {
                continue;
            };
            let mut bytes = buffer.or_else(|| Some(ring.as_ref()?.ring.bytes())).unwrap_or_default();
            state.retries.save(record, bytes, &self.gathered, state.clock.now());
            let mut reports = Vec::new();
            let uses_ring = buffer.is_none() && record.proxy_header.is_none();
            if let Some(proxy_header) = &record.proxy_header {
                proxy_header.prepend(bytes, &mut self.gathered, &mut self.with_headers);
                bytes = &self.with_headers;
                if !proxy_header.each {
                    record.proxy_header = None;
                }
            } else if !uses_ring && let [range] = self.gathered.as_slice() {
                // Fast path: a single datagram needs no message header.
                match rustix::net::send(&record.socket, &bytes[range.clone()], SendFlags::DONTWAIT) {
                    Ok(_) => continue,
                    Err(errno) if is_icmp(errno) => reports.push(Report::Icmp),
                    Err(_) => {}
                }
            }
            let addressing = Addressing {
                no_gso: record.no_gso[Side::Endpoint.index()],
                ..Addressing::default()
            };
            self.batch.clear();
            self.batch.push(0, addressing, self.gathered.iter().cloned());
            if uses_ring {
                driver.queue_sends(state, ring, &self.batch, None, |_| Some(flow));
                continue;
            }
            self.send_batch
                .send(&record.socket, bytes, &self.batch, |_, report| reports.push(report));
            record.handle_reports(&reports, &mut state.stats);
            state.retries.schedule(record);
        }
        self.queue.clear();
    }

    /// Sends the replies in the outbox.
    pub(super) fn send_replies(&mut self, state: &mut UdpState, driver: &mut Driver, ring: &mut Option<Reactor>) {
        shed_unresolved(&mut self.outbox, &mut self.unresolved, state);
        while let Some(key) = self.outbox.next_listener() {
            self.batch.clear();
            self.outbox.fill(
                key,
                state.listeners.get(key).is_some_and(ListenerSocket::is_wildcard),
                &mut self.batch,
            );
            if ring.is_some() {
                driver.queue_sends(state, ring, &self.batch, Some(key), |tag| self.outbox.flow(tag));
                continue;
            }
            // The listener has been removed, so its replies are dropped.
            let Some(listener) = state.listeners.get(key) else {
                continue;
            };
            let (stats, records, outbox) = (&mut state.stats, &mut state.records, &self.outbox);
            self.send_batch.send(
                &listener.socket,
                outbox.bytes(),
                &self.batch,
                |tag, report| match report {
                    Report::Icmp => {}
                    Report::GsoRejected => {
                        if let Some(record) = outbox.flow(tag).and_then(|flow| records.get_mut(flow)) {
                            record.no_gso[Side::Client.index()] = true;
                        }
                    }
                    Report::Failed(errno, count) => stats.dropped(&listener.listener_state, drop_reason(errno), count),
                },
            );
        }
        self.outbox.clear();
    }

    /// Sends a datagram of this node's own to a client, which must cope with its loss.
    pub(super) fn answer(&mut self, listener: &ListenerSocket, id: FlowId, datagram: &[u8]) {
        let addressing = Addressing {
            to: Some(id.client()),
            from: listener.is_wildcard().then(|| id.dialled().ip()),
            no_gso: true,
        };
        self.batch.clear();
        self.batch.push(0, addressing, std::iter::once(0..datagram.len()));
        self.send_batch.send(&listener.socket, datagram, &self.batch, |_, _| {});
    }

    /// Collects the queued datagrams of one flow, starting at `first`.
    fn gather(&mut self, flow: Key, first: usize) {
        self.gathered.clear();
        for queued in &mut self.queue[first..] {
            if queued.flow == Some(flow) {
                queued.flow = None;
                self.gathered
                    .extend(send_batch::datagrams(queued.range.clone(), queued.segment));
            }
        }
    }
}
