//! Named file descriptors with a payload, which a component passes to itself in the next process of an in-place
//! upgrade.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;

/// The most sections, bytes of one payload, and file descriptors of one section. Beyond them the upgrade fails.
const MAX_SECTIONS: usize = 64;
const MAX_PAYLOAD_BYTES: usize = 64 << 20;
const MAX_DESCRIPTORS: usize = 4096;

/// The state of one component. The payload's format and its versions are the component's own.
#[derive(Debug, Default)]
pub(crate) struct Section {
    pub(crate) payload: Vec<u8>,
    pub(crate) descriptors: Vec<OwnedFd>,
}

/// Sections by name. One that the new process does not take is closed.
#[derive(Debug, Default)]
pub(crate) struct Sections(BTreeMap<String, Section>);

impl Sections {
    pub(crate) fn insert(&mut self, name: &str, section: Section) -> io::Result<()> {
        if self.0.len() >= MAX_SECTIONS
            || section.payload.len() > MAX_PAYLOAD_BYTES
            || section.descriptors.len() > MAX_DESCRIPTORS
        {
            return Err(io::Error::other(format!(
                "upgrade section {name} exceeds the limits of {MAX_SECTIONS} sections, {MAX_PAYLOAD_BYTES} bytes and \
                 {MAX_DESCRIPTORS} file descriptors"
            )));
        }
        self.0.insert(name.to_owned(), section);
        Ok(())
    }

    /// A section of one file descriptor.
    pub(crate) fn insert_descriptor(&mut self, name: &str, descriptor: OwnedFd) -> io::Result<()> {
        let section = Section {
            payload: Vec::new(),
            descriptors: vec![descriptor],
        };
        self.insert(name, section)
    }

    pub(crate) fn take(&mut self, name: &str) -> Option<Section> {
        self.0.remove(name)
    }

    /// The listening socket of this name, unless it is bound to another address than the configured one.
    pub(crate) fn take_listener(&mut self, name: &str, address: SocketAddr) -> Option<TcpListener> {
        let listener = TcpListener::from(self.take(name)?.descriptors.pop()?);
        (listener.local_addr().ok()? == address).then_some(listener)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Section> {
        self.0.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Section)> {
        self.0.iter()
    }
}
