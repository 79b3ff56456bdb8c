//! Session records of this process's clients and servers.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

/// Beyond so many records, the oldest are forgotten.
const MAX_RECORDS: usize = 200_000;

static RECORDS: Mutex<VecDeque<Arc<Mutex<Record>>>> = Mutex::new(VecDeque::new());

/// The end of a session that made a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// It opened the session.
    Client,
    /// It accepted the session.
    Server,
}

/// The transport of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// A connection.
    Tcp,
    /// A flow.
    Udp,
}

/// One session as one end saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The end that recorded it.
    pub side: Side,
    /// Its transport.
    pub transport: Transport,
    /// That end's address.
    pub local: SocketAddr,
    /// The other address: the listener for a client, and the packets' source for a server.
    pub peer: SocketAddr,
    /// When it began.
    pub opened: SystemTime,
    /// When it first read payload.
    pub first_read: Option<SystemTime>,
    /// When it last began to write.
    pub last_write: Option<SystemTime>,
    /// When that end closed its socket.
    pub closed: Option<SystemTime>,
    /// Payload that it wrote.
    pub sent_bytes: usize,
    /// Payload that it read.
    pub received_bytes: usize,
    /// Whether it has read the other end's FIN.
    pub has_ended: bool,
    /// Its first failure.
    pub error: Option<ErrorKind>,
}

/// The records so far that match, oldest first.
pub fn select(matches: impl Fn(&Record) -> bool) -> Vec<Record> {
    let records = lock(&RECORDS);
    let copies = records.iter().map(|record| lock(record).clone());
    copies.filter(matches).collect()
}

/// Writes one record, and closes it when it is dropped.
#[derive(Debug)]
pub(super) struct Recorder(Arc<Mutex<Record>>);

impl Recorder {
    pub(super) fn open(side: Side, transport: Transport, local: SocketAddr, peer: SocketAddr) -> Recorder {
        let record = Arc::new(Mutex::new(Record {
            side,
            transport,
            local: canonical(local),
            peer: canonical(peer),
            opened: SystemTime::now(),
            first_read: None,
            last_write: None,
            closed: None,
            sent_bytes: 0,
            received_bytes: 0,
            has_ended: false,
            error: None,
        }));
        let mut records = lock(&RECORDS);
        if records.len() == MAX_RECORDS {
            records.pop_front();
        }
        records.push_back(Arc::clone(&record));
        Recorder(record)
    }

    /// Records the result of a write, and returns it.
    pub(super) fn sent(&self, result: io::Result<usize>) -> io::Result<usize> {
        (result.inspect(|bytes| lock(&self.0).sent_bytes += bytes)).inspect_err(|error| self.fail(error))
    }

    /// Records the result of a read, and returns it.
    pub(super) fn received(&self, result: io::Result<usize>) -> io::Result<usize> {
        let count = |bytes: &usize| {
            let mut record = lock(&self.0);
            record.received_bytes += bytes;
            record.first_read = record.first_read.or_else(|| (*bytes > 0).then(SystemTime::now));
        };
        result.inspect(count).inspect_err(|error| self.fail(error))
    }

    pub(super) fn begin_write(&self) {
        lock(&self.0).last_write = Some(SystemTime::now());
    }

    pub(super) fn end(&self) {
        lock(&self.0).has_ended = true;
    }

    pub(super) fn fail(&self, error: &io::Error) {
        if error.kind() != ErrorKind::Interrupted {
            lock(&self.0).error.get_or_insert(error.kind());
        }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        lock(&self.0).closed = Some(SystemTime::now());
    }
}

/// An IPv4 address as such, also if a socket of both families reports it.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
