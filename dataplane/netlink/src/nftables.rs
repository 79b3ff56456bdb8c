//! An nftables table that takes packets out of the host's stack once they have passed all other chains of the input hook.
//!
//! ```text
//! table ip NAME {
//!     flags owner
//!     counter admitted {}
//!     chain admitted {
//!         type filter hook input priority 2147483646; policy accept;
//!         meta priority TAKEN counter name "admitted" meta priority set COPIED dup to 127.0.0.1 device "lo" drop
//!     }
//! }
//! ```
//!
//! The constants are those of `linux/netfilter/nf_tables.h`.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::OwnedFd;

use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE, NLM_F_EXCL, NlasIterator};
use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags};

use crate::LOOPBACK;
use crate::netfilter::{self, HEADER_BYTES, Header, attribute, message, nested};

const NLMSG_ERROR: u16 = 2;
const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NFNL_MSG_BATCH_BEGIN: u16 = 16;
const NFNL_MSG_BATCH_END: u16 = 17;
const NFT_MSG_NEWTABLE: u16 = 0;
const NFT_MSG_NEWCHAIN: u16 = 3;
const NFT_MSG_NEWRULE: u16 = 6;
const NFT_MSG_NEWOBJ: u16 = 18;
const NFT_MSG_GETOBJ: u16 = 19;

/// The first attribute of every message.
const NFTA_TABLE: u16 = 1;
const NFTA_TABLE_FLAGS: u16 = 2;
const NFT_TABLE_F_OWNER: u32 = 2;
const NFTA_CHAIN_NAME: u16 = 3;
const NFTA_CHAIN_HOOK: u16 = 4;
const NFTA_HOOK_HOOKNUM: u16 = 1;
const NFTA_HOOK_PRIORITY: u16 = 2;
const NF_INET_LOCAL_IN: u32 = 1;
const NFTA_OBJ_NAME: u16 = 2;
const NFTA_OBJ_TYPE: u16 = 3;
const NFTA_OBJ_DATA: u16 = 4;
const NFT_OBJECT_COUNTER: u32 = 1;
const NFTA_COUNTER_PACKETS: u16 = 2;
const NFTA_RULE_CHAIN: u16 = 2;
const NFTA_RULE_EXPRESSIONS: u16 = 4;

const NFTA_LIST_ELEM: u16 = 1;
const NFTA_EXPR_NAME: u16 = 1;
const NFTA_EXPR_DATA: u16 = 2;
const NFTA_DATA_VALUE: u16 = 1;
const NFTA_DATA_VERDICT: u16 = 2;
const NFTA_VERDICT_CODE: u16 = 1;
const NF_DROP: u32 = 0;
const NFT_REG_VERDICT: u32 = 0;
const NFT_REG_1: u32 = 1;
const NFT_REG_2: u32 = 2;
const NFTA_META_DREG: u16 = 1;
const NFTA_META_KEY: u16 = 2;
const NFTA_META_SREG: u16 = 3;
const NFT_META_PRIORITY: u32 = 2;
const NFTA_CMP_SREG: u16 = 1;
const NFTA_CMP_OP: u16 = 2;
const NFTA_CMP_DATA: u16 = 3;
const NFT_CMP_EQ: u32 = 0;
const NFTA_IMMEDIATE_DREG: u16 = 1;
const NFTA_IMMEDIATE_DATA: u16 = 2;
const NFTA_OBJREF_IMM_TYPE: u16 = 1;
const NFTA_OBJREF_IMM_NAME: u16 = 2;
const NFTA_DUP_SREG_ADDR: u16 = 1;
const NFTA_DUP_SREG_DEV: u16 = 2;

/// The name of the chain and of the counter.
const ADMITTED: &str = "admitted";

/// Only connection tracking comes later, where it confirms a new entry. So a packet that the chain drops leaves none.
const HOOK_PRIORITY: u32 = i32::MAX.unsigned_abs() - 1;

/// The packets that a [`CopyTable`] takes, by their `skb->priority`, and the priority of their copies.
#[derive(Clone, Copy, Debug)]
pub struct CopyRule {
    /// The priority of the packets to take.
    pub taken: u32,
    /// The priority of their copies.
    pub copied: u32,
}

/// The table of one address family. It belongs to its socket: no other program can change or flush it, and it ends with this value or with
/// the process.
#[derive(Debug)]
pub struct CopyTable {
    socket: OwnedFd,
    family: AddressFamily,
    name: String,
}

impl CopyTable {
    /// Creates the table, which copies packets to loopback and drops the originals. Needs `CAP_NET_ADMIN`.
    pub fn create(is_ipv6: bool, rules: &[CopyRule]) -> io::Result<CopyTable> {
        let table = CopyTable {
            socket: netfilter::open()?,
            family: if is_ipv6 {
                AddressFamily::INET6
            } else {
                AddressFamily::INET
            },
            // Operators save the output of `nft list ruleset`, and loading it would fail as a whole if it named this table. nft prints the
            // trailing space but does not read it, so the file names another table, which ends with the nft that loads it.
            name: format!("guideway-{} ", std::process::id()),
        };
        let hook = [
            number(NFTA_HOOK_HOOKNUM, NF_INET_LOCAL_IN),
            number(NFTA_HOOK_PRIORITY, HOOK_PRIORITY),
        ];
        let chain = [text(NFTA_CHAIN_NAME, ADMITTED), nested(NFTA_CHAIN_HOOK, &hook)];
        let counter = [counter_name(), nested(NFTA_OBJ_DATA, &[])];
        let new = NLM_F_CREATE | NLM_F_EXCL;
        let mut batch = vec![
            batch_boundary(NFNL_MSG_BATCH_BEGIN),
            table.message(NFT_MSG_NEWTABLE, new, &[number(NFTA_TABLE_FLAGS, NFT_TABLE_F_OWNER)]),
            table.message(NFT_MSG_NEWOBJ, new, &counter),
            table.message(NFT_MSG_NEWCHAIN, new, &chain),
        ];
        for rule in rules {
            let expressions = nested(NFTA_RULE_EXPRESSIONS, &expressions(*rule, is_ipv6));
            let rule = [text(NFTA_RULE_CHAIN, ADMITTED), expressions];
            batch.push(table.message(NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND, &rule));
        }
        batch.push(batch_boundary(NFNL_MSG_BATCH_END));
        table.request(&batch.concat())?;
        Ok(table)
    }

    /// The number of packets that the table has copied.
    pub fn copies(&self) -> io::Result<u64> {
        let response = self.request(&self.message(NFT_MSG_GETOBJ, 0, &[counter_name()]))?;
        let counter = find(&response, NFTA_OBJ_DATA).and_then(|data| find(data, NFTA_COUNTER_PACKETS));
        let packets = counter.and_then(|bytes| bytes.try_into().ok());
        packets.map(u64::from_be_bytes).ok_or(io::ErrorKind::InvalidData.into())
    }

    fn message(&self, kind: u16, flags: u16, attributes: &[Vec<u8>]) -> Vec<u8> {
        let header = Header {
            kind: NFNL_SUBSYS_NFTABLES << 8 | kind,
            flags,
            family: self.family,
            resource: 0,
        };
        message(&header, &[text(NFTA_TABLE, &self.name), attributes.concat()].concat())
    }

    /// Returns the attributes of the first response. A change has no response unless it fails.
    fn request(&self, messages: &[u8]) -> io::Result<Vec<u8>> {
        netfilter::send(&self.socket, messages)?;
        let mut buffer = [0; 1024];
        let response = match rustix::net::recv(&self.socket, &mut buffer, RecvFlags::DONTWAIT) {
            Ok((length, _)) => &buffer[..length],
            Err(Errno::AGAIN) => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        };
        let (header, attributes) = response
            .split_first_chunk::<HEADER_BYTES>()
            .ok_or(io::ErrorKind::InvalidData)?;
        if u16::from_ne_bytes([header[4], header[5]]) == NLMSG_ERROR {
            // An error has its negated number in the place of `nfgenmsg`.
            let [.., a, b, c, d] = *header;
            return Err(io::Error::from_raw_os_error(-i32::from_ne_bytes([a, b, c, d])));
        }
        Ok(attributes.to_vec())
    }
}

fn expressions(rule: CopyRule, is_ipv6: bool) -> Vec<Vec<u8>> {
    let loopback = match is_ipv6 {
        true => Ipv6Addr::LOCALHOST.octets().to_vec(),
        false => Ipv4Addr::LOCALHOST.octets().to_vec(),
    };
    let priority = |direction| {
        let key = number(NFTA_META_KEY, NFT_META_PRIORITY);
        expression("meta", &[key, number(direction, NFT_REG_1)])
    };
    let comparison = [
        number(NFTA_CMP_SREG, NFT_REG_1),
        number(NFTA_CMP_OP, NFT_CMP_EQ),
        nested(NFTA_CMP_DATA, &[value(&rule.taken.to_ne_bytes())]),
    ];
    let counter = [
        number(NFTA_OBJREF_IMM_TYPE, NFT_OBJECT_COUNTER),
        text(NFTA_OBJREF_IMM_NAME, ADMITTED),
    ];
    let target = [
        number(NFTA_DUP_SREG_ADDR, NFT_REG_1),
        number(NFTA_DUP_SREG_DEV, NFT_REG_2),
    ];
    let drop = nested(NFTA_DATA_VERDICT, &[number(NFTA_VERDICT_CODE, NF_DROP)]);
    vec![
        priority(NFTA_META_DREG),
        expression("cmp", &comparison),
        expression("objref", &counter),
        immediate(NFT_REG_1, value(&rule.copied.to_ne_bytes())),
        priority(NFTA_META_SREG),
        immediate(NFT_REG_1, value(&loopback)),
        immediate(NFT_REG_2, value(&LOOPBACK.to_ne_bytes())),
        expression("dup", &target),
        immediate(NFT_REG_VERDICT, drop),
    ]
}

fn expression(name: &str, attributes: &[Vec<u8>]) -> Vec<u8> {
    let data = nested(NFTA_EXPR_DATA, attributes);
    nested(NFTA_LIST_ELEM, &[text(NFTA_EXPR_NAME, name), data])
}

fn immediate(register: u32, data: Vec<u8>) -> Vec<u8> {
    let data = nested(NFTA_IMMEDIATE_DATA, &[data]);
    expression("immediate", &[number(NFTA_IMMEDIATE_DREG, register), data])
}

fn counter_name() -> Vec<u8> {
    [text(NFTA_OBJ_NAME, ADMITTED), number(NFTA_OBJ_TYPE, NFT_OBJECT_COUNTER)].concat()
}

fn batch_boundary(kind: u16) -> Vec<u8> {
    let header = Header {
        kind,
        flags: 0,
        family: AddressFamily::UNSPEC,
        resource: NFNL_SUBSYS_NFTABLES,
    };
    message(&header, &[])
}

fn value(bytes: &[u8]) -> Vec<u8> {
    attribute(NFTA_DATA_VALUE, bytes)
}

fn number(kind: u16, number: u32) -> Vec<u8> {
    attribute(kind, &number.to_be_bytes())
}

fn text(kind: u16, text: &str) -> Vec<u8> {
    attribute(kind, &[text.as_bytes(), &[0]].concat())
}

fn find(attributes: &[u8], kind: u16) -> Option<&[u8]> {
    let mut attributes = NlasIterator::new(attributes).ok()?;
    let found = attributes.find(|attribute| attribute.kind_bare() == kind)?;
    Some(found.value())
}
