//! Runs every fuzz target on its corpus and on deterministic mutations of it.
//!
//! With `GUIDEWAY_SOAK` set, each target runs for ten minutes.

use std::panic::catch_unwind;
use std::path::Path;
use std::time::{Duration, Instant};

use guideway_dataplane::core::proxy_protocol::{HeaderReader, Reading};
use guideway_fuzz::{TARGETS, Target};
use guideway_vip::bgp;

/// Whether a parser accepts an input.
type Accepts = fn(&[u8]) -> bool;

/// Mutations per corpus input and round.
const MUTATIONS: usize = 2000;
/// Run time per target in soak mode.
const SOAK: Duration = Duration::from_secs(600);
/// Maximum size of a mutated input.
const MAX_INPUT_BYTES: usize = 128 << 10;

#[test]
fn targets_survive_corpus_and_mutations() {
    let soak = std::env::var_os("GUIDEWAY_SOAK").is_some();
    std::thread::scope(|scope| {
        for target in TARGETS {
            scope.spawn(move || {
                let corpus = corpus(&target);
                for input in &corpus {
                    run_input(&target, input);
                }
                let mut rng = Rng::new(target.name);
                let started = Instant::now();
                loop {
                    for input in &corpus {
                        for _ in 0..MUTATIONS {
                            run_input(&target, &rng.mutation(input, &corpus));
                        }
                    }
                    if !soak || started.elapsed() >= SOAK {
                        return;
                    }
                }
            });
        }
    });
}

#[test]
fn corpora_contain_accepted_inputs() {
    // A parser that rejects everything would pass the other test.
    let parsers: [(&str, Accepts); 7] = [
        ("bird_reply", |input| {
            let mut lines = input.split(|byte| *byte == b'\n').map(bgp::BirdLine::parse);
            lines.any(|line| matches!(line, bgp::BirdLine::Text(text) if bgp::bird_session(&text) == Some("router")))
        }),
        ("frr_reply", |input| {
            bgp::frr_sessions(input).is_some_and(|sessions| sessions.len() == 2)
        }),
        ("neighbour", |input| {
            guideway_vip::wire::parse_arp(input, [2; 6]).is_some()
        }),
        ("api_body", |input| {
            guideway_api::read_body("application/yaml", input).is_ok_and(|json| json["kind"].is_string())
        }),
        ("proxy_header", |input| {
            let reading = HeaderReader::new(1024).read(input);
            matches!(reading, Ok(Reading::Whole(header, _)) if header.addresses.is_some())
        }),
        ("raft_append", |input| {
            guideway_consensus::readers::read_append(input).is_ok_and(|proposals| !proposals.is_empty())
        }),
        ("snapshot", |input| {
            let records = input.split(|byte| *byte == b'\n').filter(|record| !record.is_empty());
            guideway_state::State::from_snapshot_records(records).is_ok()
        }),
    ];
    for (name, accepts) in parsers {
        let target = TARGETS
            .iter()
            .find(|target| target.name == name)
            .expect("a known target");
        assert!(corpus(target).iter().any(|input| accepts(input)), "corpus/{name}");
    }
    let target = TARGETS
        .iter()
        .find(|target| target.name == "client_hello")
        .expect("a known target");
    let is_hello = |input: &Vec<u8>| {
        let mut reader = guideway_dataplane::core::client_hello::HelloReader::default();
        reader.read(input).is_ok_and(|preread| preread.is_some())
    };
    assert!(corpus(target).iter().any(is_hello), "corpus/{}", target.name);
}

/// Runs a target, and prints the input if it panics.
fn run_input(target: &Target, input: &[u8]) {
    let check = target.check;
    if catch_unwind(|| check(input)).is_err() {
        let escaped: String = input
            .iter()
            .flat_map(|byte| std::ascii::escape_default(*byte))
            .map(char::from)
            .collect();
        panic!(
            "{} fails on b\"{escaped}\"; keep it in chaos-tests/fuzz/corpus/{}/",
            target.name, target.name
        );
    }
}

fn corpus(target: &Target) -> Vec<Vec<u8>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target.name);
    let entries = std::fs::read_dir(&directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "{} is empty", directory.display());
    paths.iter().map(|path| std::fs::read(path).expect("a file")).collect()
}

/// A deterministic PRNG (xorshift64, Marsaglia 2003).
struct Rng(u64);

impl Rng {
    fn new(name: &str) -> Rng {
        let seed = name.bytes().fold(0x9e37_79b9_7f4a_7c15_u64, |seed, byte| {
            seed.rotate_left(7) ^ u64::from(byte)
        });
        Rng(seed | 1)
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn below(&mut self, bound: usize) -> usize {
        let bound = u64::try_from(bound.max(1)).expect("value in range");
        usize::try_from(self.next() % bound).expect("value in range")
    }

    fn byte(&mut self) -> u8 {
        self.next().to_le_bytes()[0]
    }

    /// Applies a few random truncations, bit flips, byte edits and splices.
    fn mutation(&mut self, input: &[u8], corpus: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = input.to_vec();
        for _ in 0..=self.below(4) {
            let offset = self.below(bytes.len());
            match self.below(7) {
                0 => bytes.truncate(offset),
                1 if !bytes.is_empty() => bytes[offset] ^= 1 << self.below(8),
                2 if !bytes.is_empty() => bytes[offset] = self.byte(),
                3 if !bytes.is_empty() => bytes[offset] = [0, 0xff, 0x7f, 0x80, b'"', b'{', b'\n'][self.below(7)],
                4 if !bytes.is_empty() => {
                    bytes.remove(offset);
                }
                5 => {
                    let other = &corpus[self.below(corpus.len())];
                    let from = self.below(other.len());
                    let chunk = &other[from..from + self.below(other.len() - from + 1).min(64)];
                    bytes.splice(offset..offset, chunk.iter().copied());
                }
                _ => bytes.insert(offset, self.byte()),
            }
            bytes.truncate(MAX_INPUT_BYTES);
        }
        bytes
    }
}
