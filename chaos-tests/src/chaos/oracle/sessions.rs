//! A TCP session lives as long as the process of the node that relays it, whatever becomes of the set of endpoints.
//!
//! Source: docs/sessions.md, the row of existing TCP sessions: they outlive the removal of their endpoint from the set.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use crate::traffic::{Origin, Session};

/// Sessions that are opened, or asked, before the first of them has to answer.
const TOGETHER: usize = 64;

/// Sessions of the clients of one node.
#[derive(Debug)]
pub struct Relayed {
    home: SocketAddr,
    from: Origin,
    wanted: usize,
    open: Vec<Open>,
    is_away: bool,
    /// How many were ever opened, by listener.
    opened: BTreeMap<SocketAddr, usize>,
}

#[derive(Debug)]
struct Open {
    through: SocketAddr,
    session: Session,
}

impl Relayed {
    /// Of clients that will open `wanted` sessions through a node's listener.
    pub fn new(listener: SocketAddr, from: &Origin, wanted: usize) -> Relayed {
        Relayed {
            home: listener,
            from: from.clone(),
            wanted,
            open: Vec::new(),
            is_away: false,
            opened: BTreeMap::new(),
        }
    }

    /// Opens as many as are missing.
    ///
    /// # Errors
    /// One cannot be opened.
    pub fn fill(&mut self) -> Result<(), String> {
        self.open_through(&[self.home])
    }

    /// The node's process has ended, and these with it: opens as many through others, in equal parts.
    ///
    /// # Errors
    /// One cannot be opened.
    pub fn go_away(&mut self, through: &[SocketAddr]) -> Result<(), String> {
        self.end();
        self.is_away = true;
        self.open_through(through)
    }

    /// Whether they are with other nodes than their own.
    pub fn is_away(&self) -> bool {
        self.is_away
    }

    /// Ends all of them.
    pub fn end(&mut self) {
        self.open.clear();
        self.is_away = false;
    }

    /// Sends a line through each and reads it back; says which did not live. Those are gone from here on.
    pub fn ask(&mut self, line: &str) -> Vec<String> {
        let mut lost = Vec::new();
        let mut left = std::mem::take(&mut self.open).into_iter().peekable();
        while left.peek().is_some() {
            let asked = left.by_ref().take(TOGETHER).map(|mut open| {
                let sent = open.session.send(line);
                (open, sent)
            });
            let asked: Vec<_> = asked.collect();
            for (mut open, sent) in asked {
                match sent.and_then(|()| open.session.receive(line)) {
                    Ok(()) => self.open.push(open),
                    Err(error) => lost.push(format!(
                        "a session through {} with {} ended: {error}",
                        open.through,
                        open.session.label()
                    )),
                }
            }
        }
        lost
    }

    /// How many were ever opened through a listener.
    pub fn opened_through(&self, listener: SocketAddr) -> usize {
        self.opened.get(&listener).copied().unwrap_or_default()
    }

    fn open_through(&mut self, listeners: &[SocketAddr]) -> Result<(), String> {
        while self.open.len() < self.wanted {
            let next = self.open.len()..self.wanted.min(self.open.len() + TOGETHER);
            let places = next.map(|number| listeners[number % listeners.len()]);
            for (through, session) in open_together(places, &self.from) {
                let session = session.map_err(|error| format!("no session through {through}: {error}"))?;
                *self.opened.entry(through).or_default() += 1;
                self.open.push(Open { through, session });
            }
        }
        Ok(())
    }
}

/// Opens a session through each place, all at the same time: on a busy machine the answer to each takes its while.
fn open_together(places: impl Iterator<Item = SocketAddr>, from: &Origin) -> Vec<(SocketAddr, io::Result<Session>)> {
    std::thread::scope(|scope| {
        let opening: Vec<_> = places
            .map(|through| (through, scope.spawn(move || from.open(through))))
            .collect();
        let opened = opening.into_iter().map(|(through, session)| {
            let session = session
                .join()
                .unwrap_or_else(|_| Err(io::Error::other("its thread has panicked")));
            (through, session)
        });
        opened.collect()
    })
}
