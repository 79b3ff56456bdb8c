//! Every reader on its corpus, and on what becomes of that by chance: the same chance each time.
//!
//! With `GUIDEWAY_SOAK` set each reader is tried for ten minutes.

use std::panic::catch_unwind;
use std::path::Path;
use std::time::{Duration, Instant};

use guideway_dataplane::core::proxy_protocol::{HeaderReader, Reading};
use guideway_fuzz::{TARGETS, Target};

/// Whether a reader takes an input.
type IsTaken = fn(&[u8]) -> bool;

/// Mutations of each input in the short form.
const MUTATIONS: usize = 2000;
/// How long each reader is tried in the long form.
const SOAK: Duration = Duration::from_secs(600);
/// An input does not grow beyond this.
const LONGEST: usize = 128 << 10;

#[test]
fn every_reader_takes_its_corpus_and_what_becomes_of_it() {
    let soak = std::env::var_os("GUIDEWAY_SOAK").is_some();
    std::thread::scope(|scope| {
        for target in TARGETS {
            scope.spawn(move || {
                let corpus = corpus(&target);
                for input in &corpus {
                    tried(&target, input);
                }
                let mut chance = Chance::new(target.name);
                let started = Instant::now();
                loop {
                    for input in &corpus {
                        for _ in 0..MUTATIONS {
                            tried(&target, &chance.mutation(input, &corpus));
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
fn every_corpus_has_inputs_that_are_taken() {
    // A reader that refuses everything would pass the other test.
    let taken: [(&str, IsTaken); 5] = [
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
            guideway_model::State::from_snapshot_records(records).is_ok()
        }),
    ];
    for (name, is_taken) in taken {
        let target = TARGETS.iter().find(|target| target.name == name).expect("a reader");
        assert!(corpus(target).iter().any(|input| is_taken(input)), "corpus/{name}");
    }
    let target = TARGETS[0];
    let is_hello = |input: &Vec<u8>| {
        let mut reader = guideway_dataplane::core::client_hello::HelloReader::default();
        reader.read(input).is_ok_and(|greeting| greeting.is_some())
    };
    assert!(corpus(&target).iter().any(is_hello), "corpus/{}", target.name);
}

/// Runs a reader; a failure says on what.
fn tried(target: &Target, input: &[u8]) {
    let enter = target.enter;
    if catch_unwind(|| enter(input)).is_err() {
        let shown: String = input
            .iter()
            .flat_map(|byte| std::ascii::escape_default(*byte))
            .map(char::from)
            .collect();
        panic!(
            "{} fails on b\"{shown}\"; keep it in fuzz/corpus/{}/",
            target.name, target.name
        );
    }
}

fn corpus(target: &Target) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target.name);
    let entries = std::fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "{} is empty", folder.display());
    paths.iter().map(|path| std::fs::read(path).expect("a file")).collect()
}

/// Numbers that look like chance and are the same each time (xorshift64, Marsaglia 2003).
struct Chance(u64);

impl Chance {
    fn new(name: &str) -> Chance {
        let seed = name.bytes().fold(0x9e37_79b9_7f4a_7c15_u64, |seed, byte| {
            seed.rotate_left(7) ^ u64::from(byte)
        });
        Chance(seed | 1)
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn below(&mut self, bound: usize) -> usize {
        let bound = u64::try_from(bound.max(1)).expect("it fits");
        usize::try_from(self.next() % bound).expect("it fits")
    }

    fn byte(&mut self) -> u8 {
        self.next().to_le_bytes()[0]
    }

    /// The input with a few changes, of the kinds that readers trip over.
    fn mutation(&mut self, input: &[u8], corpus: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = input.to_vec();
        for _ in 0..=self.below(4) {
            let place = self.below(bytes.len());
            match self.below(7) {
                0 => bytes.truncate(place),
                1 if !bytes.is_empty() => bytes[place] ^= 1 << self.below(8),
                2 if !bytes.is_empty() => bytes[place] = self.byte(),
                3 if !bytes.is_empty() => bytes[place] = [0, 0xff, 0x7f, 0x80, b'"', b'{', b'\n'][self.below(7)],
                4 if !bytes.is_empty() => {
                    bytes.remove(place);
                }
                5 => {
                    let other = &corpus[self.below(corpus.len())];
                    let from = self.below(other.len());
                    let piece = &other[from..from + self.below(other.len() - from + 1).min(64)];
                    bytes.splice(place..place, piece.iter().copied());
                }
                _ => bytes.insert(place, self.byte()),
            }
            bytes.truncate(LONGEST);
        }
        bytes
    }
}
