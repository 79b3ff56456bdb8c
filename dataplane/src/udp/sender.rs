//! Batches outgoing datagrams per flow and per listener socket, and sends them.

use std::ops::Range;

use rustix::net::SendFlags;

use crate::core::session::Side;
use crate::core::slab::Key;
use crate::io::neighbors::Unresolved;
use crate::io::recv_batch::BATCH;
use crate::io::send_batch::{self, Envelope, Messages, Report, SendBatch};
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
    pieces: Vec<Piece>,
    /// The datagrams of the flow that is being sent.
    gathered: Vec<Range<usize>>,
    /// Scratch space for datagrams with PROXY headers.
    headed: Vec<u8>,
    post: Messages,
    dispatch: SendBatch,
    unresolved: Unresolved,
}

/// One datagram or GRO batch that is queued for a flow.
#[derive(Debug)]
struct Piece {
    /// `None` once it is sent.
    flow: Option<Key>,
    place: Range<usize>,
    segment: Option<u16>,
}

impl Sender {
    pub(super) fn new() -> Sender {
        Sender {
            outbox: Outbox::new(),
            pieces: Vec::with_capacity(BATCH),
            gathered: Vec::new(),
            headed: Vec::new(),
            post: Messages::default(),
            dispatch: SendBatch::new(),
            unresolved: Unresolved::default(),
        }
    }

    /// Queues a client's datagrams for the endpoint of `flow`.
    pub(super) fn queue(&mut self, flow: Key, place: Range<usize>, segment: Option<u16>) {
        self.pieces.push(Piece {
            flow: Some(flow),
            place,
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
        for index in 0..self.pieces.len() {
            let Some(flow) = self.pieces[index].flow else { continue };
            self.gather(flow, index);
            let Some(record) = state.records.get_mut(flow) else {
                continue;
            };
            let mut bytes = buffer.or_else(|| Some(ring.as_ref()?.ring.bytes())).unwrap_or_default();
            state.retries.save(record, bytes, &self.gathered, state.clock.now());
            let mut reports = Vec::new();
            let uses_ring = buffer.is_none() && record.heading.is_none();
            if let Some(heading) = &record.heading {
                heading.prepend(bytes, &mut self.gathered, &mut self.headed);
                bytes = &self.headed;
                if !heading.each {
                    record.heading = None;
                }
            } else if !uses_ring && let [place] = self.gathered.as_slice() {
                // Fast path: a single datagram needs no message header.
                match rustix::net::send(&record.socket, &bytes[place.clone()], SendFlags::DONTWAIT) {
                    Ok(_) => continue,
                    Err(errno) if is_icmp(errno) => reports.push(Report::Icmp),
                    Err(_) => {}
                }
            }
            let envelope = Envelope {
                singly: record.singly[Side::Endpoint.index()],
                ..Envelope::default()
            };
            self.post.clear();
            self.post.push(0, envelope, self.gathered.iter().cloned());
            if uses_ring {
                driver.post_to_ring(state, ring, &self.post, None, |_| Some(flow));
                continue;
            }
            self.dispatch
                .send(&record.socket, bytes, &self.post, |_, report| reports.push(report));
            record.handle_reports(&reports, &mut state.ledger);
            state.retries.schedule(record);
        }
        self.pieces.clear();
    }

    /// Sends the replies in the outbox.
    pub(super) fn send_replies(&mut self, state: &mut UdpState, driver: &mut Driver, ring: &mut Option<Reactor>) {
        shed_unresolved(&mut self.outbox, &mut self.unresolved, state);
        while let Some(key) = self.outbox.next_door() {
            self.post.clear();
            self.outbox.fill(
                key,
                state.doors.get(key).is_some_and(ListenerSocket::is_wildcard),
                &mut self.post,
            );
            if ring.is_some() {
                driver.post_to_ring(state, ring, &self.post, Some(key), |tag| self.outbox.flow(tag));
                continue;
            }
            // The listener has been removed, so its replies are dropped.
            let Some(door) = state.doors.get(key) else { continue };
            let (ledger, records, outbox) = (&mut state.ledger, &mut state.records, &self.outbox);
            self.dispatch
                .send(&door.socket, outbox.bytes(), &self.post, |tag, report| match report {
                    Report::Icmp => {}
                    Report::Singly => {
                        if let Some(record) = outbox.flow(tag).and_then(|flow| records.get_mut(flow)) {
                            record.singly[Side::Client.index()] = true;
                        }
                    }
                    Report::Failed(errno, count) => ledger.dropped(&door.lane, drop_reason(errno), count),
                });
        }
        self.outbox.clear();
    }

    /// Collects the queued datagrams of one flow, starting at `first`.
    fn gather(&mut self, flow: Key, first: usize) {
        self.gathered.clear();
        for piece in &mut self.pieces[first..] {
            if piece.flow == Some(flow) {
                piece.flow = None;
                self.gathered
                    .extend(send_batch::datagrams(piece.place.clone(), piece.segment));
            }
        }
    }
}
