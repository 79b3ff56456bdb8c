//! How a connection comes in: as it is, or with a PROXY header before its first byte.
//!
//! Who requires a header closes whatever comes without, and whoever is not trusted at once. Where a header is optional, a
//! source that is not trusted is taken as it is: what looks like a header then is passed on as bytes. A trusted one that has
//! not sent a byte until the time for a header is over is taken as it is, too, since it may wait for the server to speak
//! first.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use guideway_model::plan::Refusal;

use crate::core::proxy::{Header, HeaderReader, Instead, Reading, Tlvs};
use crate::core::reason::CloseReason;
use crate::core::session::{Event, Session, Side};
use crate::core::slab::Key;
use crate::gate::{Gate, Pass};
use crate::guard::fair_share;
use crate::metrics::proxy::HeaderKind;
use crate::relay::greeting::refused;
use crate::relay::record::Record;
use crate::relay::service::Service;
use crate::relay::sessions::Sessions;
use crate::relay::tls::Tls;
use crate::relay::transfer::{Pulled, SCARCE_BYTES, pull};
use crate::sockets;

/// Bytes taken at once while a header is read: what comes with it is kept until the endpoint has accepted.
const TAKEN: usize = 16 << 10;

/// What a session has beside others whose connection comes through a gate. In a box: few have it.
#[derive(Debug)]
pub(super) struct Entrance {
    /// `None` once it has passed.
    reading: Option<Passing>,
    pub(super) conveyed: Option<Arc<Conveyed>>,
}

#[derive(Debug)]
struct Passing {
    reader: HeaderReader,
    optional: bool,
    /// Where it goes on.
    service: Service,
}

/// What a PROXY header says of a connection.
#[derive(Debug)]
pub(crate) struct Conveyed {
    /// Who sent it: the other end of the connection.
    pub(crate) peer: SocketAddr,
    /// What the client dialled there.
    pub(crate) dialled: SocketAddr,
    /// What else it says; kept for headers toward the endpoint.
    pub(crate) tlvs: Tlvs,
}

impl Record {
    /// What a PROXY header said.
    pub(super) fn conveyed(&self) -> Option<&Arc<Conveyed>> {
        self.entrance.as_ref()?.conveyed.as_ref()
    }

    /// Who sent it.
    pub(super) fn conveyed_peer(&self) -> Option<SocketAddr> {
        self.conveyed().map(|conveyed| conveyed.peer)
    }

    /// Whether its PROXY header is not whole yet.
    pub(super) fn is_entering(&self) -> bool {
        let entrance = self.entrance.as_ref();
        entrance.is_some_and(|entrance| entrance.reading.is_some())
    }
}

impl Sessions {
    /// Takes in a connection that a client made; the caller has counted it into the shared number of sessions, and has
    /// been promised its descriptors.
    pub(super) fn take_in(&mut self, service: &Service, socket: OwnedFd, client: SocketAddr) {
        // These are held until they have spoken, before their listener's limits are applied.
        let is_held = service.gate().is_some() || service.hears_first();
        if is_held && !fair_share::admits(service.tally(), &self.shared) {
            return self.refuse_unread(service, socket, client, CloseReason::ConnectionLimit);
        }
        let Some(gate) = service.gate() else {
            return self.enter(service, socket, client);
        };
        match gate.pass(client.ip()) {
            Pass::Plain => self.enter(service, socket, client),
            Pass::Header => self.await_header(service, gate, socket, client),
            Pass::Refused => self.refuse_unread(service, socket, client, CloseReason::ProxyUntrusted),
        }
    }

    fn enter(&mut self, service: &Service, socket: OwnedFd, client: SocketAddr) {
        match service {
            Service::Opaque(lane) => self.admit(lane, socket, client),
            Service::Tls(door) => self.greet_client(door, socket, client),
        }
    }

    fn await_header(&mut self, service: &Service, gate: &Gate, socket: OwnedFd, client: SocketAddr) {
        let (machine, ops) = Session::greet();
        let (account, tls) = match service {
            Service::Opaque(lane) => (self.ledger.open(&lane.tally, client), None),
            Service::Tls(door) => {
                let tls = Tls::new(door, self.ledger.now);
                (self.ledger.await_listener(&door.tally, client), Some(Box::new(tls)))
            }
        };
        let mut record = Record::new(machine, account, &gate.terms, socket);
        record.tls = tls;
        record.entrance = Some(Box::new(Entrance {
            reading: Some(Passing {
                reader: HeaderReader::new(gate.settings.max_header_bytes),
                optional: gate.settings.optional,
                service: service.clone(),
            }),
            conveyed: None,
        }));
        self.begin(record, ops);
    }

    fn refuse_unread(&mut self, service: &Service, socket: OwnedFd, client: SocketAddr, reason: CloseReason) {
        let account = match service {
            Service::Opaque(lane) => self.ledger.open(&lane.tally, client),
            Service::Tls(door) => {
                let account = self.ledger.await_listener(&door.tally, client);
                self.ledger.unrouted(&account);
                account
            }
        };
        self.turn_away(&account, socket, reason, Refusal::Reset);
    }

    /// Goes on with the header.
    pub(super) fn read_header(&mut self, key: Key) -> Option<Event> {
        loop {
            let record = self.records.get_mut(key)?;
            let passing = record.entrance.as_mut()?.reading.as_mut()?;
            let limit = if self.transfer.shared.buffers.is_spent() {
                SCARCE_BYTES
            } else {
                TAKEN
            };
            let scratch = &mut self.transfer.scratch[..limit];
            let bytes = match pull(&mut record.client, scratch) {
                Pulled::Bytes(bytes) => bytes,
                Pulled::Nothing => return None,
                Pulled::End if passing.reader.held().is_empty() => return Some(Event::Ended { side: Side::Client }),
                Pulled::End => return Some(refused(CloseReason::BadProxyHeader, false)),
                Pulled::Lost => return Some(Event::Reset { side: Side::Client }),
            };
            let taken = &scratch[..bytes];
            match passing.reader.read(taken) {
                Ok(Reading::More) => {}
                Ok(Reading::Whole(header, used)) => {
                    let rest = taken[used..].to_vec();
                    return self.pass(key, Some(header), rest);
                }
                Ok(Reading::Absent(_)) if passing.optional => {
                    let first = [passing.reader.held(), taken].concat();
                    return self.pass(key, None, first);
                }
                Ok(Reading::Absent(Instead::Tls)) => return Some(refused(CloseReason::ProxyTlsInstead, false)),
                Ok(Reading::Absent(Instead::Other)) => return Some(refused(CloseReason::ProxyMissing, false)),
                Err(error) => {
                    tracing::debug!(%error, peer = %record.account.client, "a PROXY header is refused");
                    return Some(refused(CloseReason::BadProxyHeader, false));
                }
            }
        }
    }

    /// The header took too long.
    pub(super) fn header_expired(&mut self, key: Key) {
        let passing = |record: &mut Record| {
            let passing = record.entrance.as_mut()?.reading.as_ref()?;
            Some(passing.optional && passing.reader.held().is_empty())
        };
        let silent = self.records.get_mut(key).and_then(passing).unwrap_or_default();
        let event = if silent {
            self.pass(key, None, Vec::new())
        } else {
            Some(refused(CloseReason::ProxyTimeout, false))
        };
        self.tell_if(key, event);
    }

    /// The header is whole, or there is none and none is needed; `first` are the bytes that came after it.
    fn pass(&mut self, key: Key, header: Option<Header>, first: Vec<u8>) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        let entrance = record.entrance.as_mut()?;
        let Passing { service, .. } = entrance.reading.take()?;
        self.ledger
            .header_read(&record.account, HeaderKind::of(header.as_ref()));
        if let Some(header) = header
            && let Some(addresses) = header.addresses
        {
            let peer = std::mem::replace(&mut record.account.client, addresses.source());
            entrance.conveyed = Some(Arc::new(Conveyed {
                peer,
                dialled: addresses.destination(),
                tlvs: header.tlvs,
            }));
        } else {
            record.entrance = None;
        }
        match service {
            Service::Opaque(lane) => {
                // What has changed while the header was read counts.
                let lane = Rc::clone(lane.newest());
                match self.assign(key, &lane)? {
                    Ok(()) => self.pass_through(key, first),
                    Err(reason) => Some(refused(reason, false)),
                }
            }
            Service::Tls(door) => {
                let door = Rc::clone(door.newest());
                record.terms = Rc::clone(&door.terms);
                if let Some(guard) = door.guard(&self.shared) {
                    match guard.enter(record.account.client.ip(), &self.shared, self.ledger.now) {
                        Ok(pass) => record.pass = pass,
                        Err(reason) => {
                            sockets::refuse(&record.client.socket, guard.refusal());
                            return Some(refused(reason, false));
                        }
                    }
                }
                self.time_greeting(key);
                self.greet_after_header(key, &first)
            }
        }
    }
}
