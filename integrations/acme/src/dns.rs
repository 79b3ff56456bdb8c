//! DNS over TCP: signed dynamic updates (RFC 2136, RFC 8945), and queries for their results.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use guideway_resources::resource::{Rfc2136, TsigAlgorithm};
use hickory_proto::op::{Message, Query, ResponseCode, update_message};
use hickory_proto::rr::rdata::{TXT, tsig};
use hickory_proto::rr::{Name, RData, RecordSet, RecordType, TSigner};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Short, so that a resolver does not hold the record of one order against the next.
const TTL_SECONDS: u32 = 10;
/// The clock skew that a signature allows (RFC 8945, section 10).
const FUDGE_SECONDS: u16 = 300;

#[derive(Debug, thiserror::Error)]
#[error("name server {server}, record {name}: {problem}")]
pub(crate) struct DnsError {
    server: SocketAddr,
    name: String,
    problem: DnsProblem,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DnsProblem {
    #[error("{0}; it must accept TCP connections from every node")]
    Io(#[from] io::Error),
    #[error("invalid DNS message: {0}")]
    Message(String),
    #[error("it has no zone for the name; spec.solver.rfc2136.server must be the primary")]
    NoZone,
    #[error("the name is a CNAME, which is not followed; use a hook")]
    Alias,
    #[error("the update was refused ({0}); check the TSIG key, the clocks and the zone's update policy")]
    Refused(ResponseCode),
    #[error("the TXT record has not appeared; check spec.solver.nameservers")]
    NotPropagated,
}

/// The TXT record of a challenge.
pub(crate) struct TxtRecord {
    /// With the trailing dot.
    pub(crate) name: String,
    pub(crate) value: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Add,
    Delete,
}

impl TxtRecord {
    /// Adds or deletes this value, and leaves the name's other values. Idempotent.
    pub(crate) async fn update(&self, change: Change, to: &Rfc2136, key: Vec<u8>, now: u64) -> Result<(), DnsError> {
        let result = self.try_update(change, to, key, now).await;
        result.map_err(|problem| self.error(to.server, problem))
    }

    /// Succeeds if a server returns this value.
    pub(crate) async fn check(&self, server: SocketAddr) -> Result<(), DnsError> {
        let response = self.query(server, RecordType::TXT).await;
        let response = response.map_err(|problem| self.error(server, problem))?;
        let wanted = self.data().map_err(|problem| self.error(server, problem))?;
        let has_value = response.answers.iter().any(|record| record.data == wanted);
        has_value
            .then_some(())
            .ok_or_else(|| self.error(server, DnsProblem::NotPropagated))
    }

    async fn try_update(&self, change: Change, to: &Rfc2136, key: Vec<u8>, now: u64) -> Result<(), DnsProblem> {
        let name = Name::from_ascii(&self.name).map_err(invalid)?;
        let zone = TxtRecord::zone(to.server, &name).await?;
        let mut records = RecordSet::with_ttl(name, RecordType::TXT, TTL_SECONDS);
        records.add_rdata(self.data()?);
        let mut message = match change {
            Change::Add => update_message::append(records, zone, false, false),
            Change::Delete => update_message::delete_by_rdata(records, zone, false),
        };
        let algorithm = match to.tsig_algorithm {
            TsigAlgorithm::HmacSha256 => tsig::TsigAlgorithm::HmacSha256,
            TsigAlgorithm::HmacSha384 => tsig::TsigAlgorithm::HmacSha384,
            TsigAlgorithm::HmacSha512 => tsig::TsigAlgorithm::HmacSha512,
        };
        let key_name = Name::from_ascii(to.tsig_key_name.trim().to_ascii_lowercase()).map_err(invalid)?;
        let signer = TSigner::new(key, algorithm, key_name, FUDGE_SECONDS).map_err(invalid)?;
        let verifier = message.finalize(&signer, now).map_err(invalid)?;
        let bytes = exchange(to.server, &message).await?;
        // A refusal of the key is not signed.
        let code = Message::from_vec(&bytes).map_err(invalid)?.metadata.response_code;
        if code != ResponseCode::NoError {
            return Err(DnsProblem::Refused(code));
        }
        if let Some(mut verifier) = verifier {
            verifier.verify(&bytes).map_err(invalid)?;
        }
        // The new record hides a wildcard. Beside a CNAME of the name's own it is ignored (RFC 2136, section 3.4.2.2).
        if change == Change::Add && is_alias(&self.query(to.server, RecordType::SOA).await?) {
            return Err(DnsProblem::Alias);
        }
        Ok(())
    }

    /// The zone's SOA record is in the authority section of a negative answer (RFC 2308). After a CNAME, which may come from a wildcard,
    /// it is that of the target, so the parent is asked instead.
    async fn zone(server: SocketAddr, name: &Name) -> Result<Name, DnsProblem> {
        let mut asked = name.clone();
        loop {
            let response = query(server, asked.clone(), RecordType::SOA).await?;
            if !is_alias(&response) || asked.is_root() {
                let mut records = response.answers.iter().chain(&response.authorities);
                let soa = records.find(|record| record.record_type() == RecordType::SOA && record.name.zone_of(name));
                return soa.map(|soa| soa.name.clone()).ok_or(DnsProblem::NoZone);
            }
            asked = asked.base_name();
        }
    }

    async fn query(&self, server: SocketAddr, record_type: RecordType) -> Result<Message, DnsProblem> {
        query(server, Name::from_ascii(&self.name).map_err(invalid)?, record_type).await
    }

    fn data(&self) -> Result<RData, DnsProblem> {
        let text = TXT::try_new(std::iter::once(self.value.as_bytes()));
        text.map(RData::TXT).map_err(invalid)
    }

    fn error(&self, server: SocketAddr, problem: DnsProblem) -> DnsError {
        DnsError {
            server,
            name: self.name.clone(),
            problem,
        }
    }
}

async fn query(server: SocketAddr, name: Name, record_type: RecordType) -> Result<Message, DnsProblem> {
    let mut message = Message::query();
    message.metadata.recursion_desired = record_type == RecordType::TXT;
    message.add_query(Query::query(name, record_type));
    Message::from_vec(&exchange(server, &message).await?).map_err(invalid)
}

fn is_alias(response: &Message) -> bool {
    (response.answers.iter()).any(|record| record.record_type() == RecordType::CNAME)
}

async fn exchange(server: SocketAddr, message: &Message) -> Result<Vec<u8>, DnsProblem> {
    let request = message.to_vec().map_err(invalid)?;
    let length = u16::try_from(request.len()).map_err(invalid)?;
    let exchange = async {
        let mut stream = TcpStream::connect(server).await?;
        stream
            .write_all(&[&length.to_be_bytes()[..], &request].concat())
            .await?;
        let mut response = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut response).await?;
        Ok::<_, io::Error>(response)
    };
    Ok(timeout(EXCHANGE_TIMEOUT, exchange).await.map_err(io::Error::from)??)
}

fn invalid(error: impl std::fmt::Display) -> DnsProblem {
    DnsProblem::Message(error.to_string())
}
