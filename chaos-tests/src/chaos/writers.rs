//! The write workload: one writer per node increments counters, and creates, replaces and deletes objects.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::{Value, json};

use super::oracle::objects::{Content, Objects, Segment};
use super::oracle::writes::{CounterHistory, Written};
use crate::random::Random;
use crate::{Api, Cluster, manifest, wait};

const COUNTERS: usize = 8;

/// Objects that are created, replaced and deleted.
const OBJECTS: usize = 4;

/// The writers' shared state.
#[derive(Debug)]
pub(super) struct Workload {
    pub(super) history: CounterHistory,
    objects: Objects,
    /// Write attempts.
    pub(super) tries: AtomicU64,
    /// While set, writers start no request.
    paused: AtomicBool,
    /// Writers with a request in flight.
    busy: AtomicU64,
    ended: AtomicBool,
}

/// Ends the writers when it is dropped.
pub(super) struct StopWriters<'a>(pub(super) &'a Workload);

impl Drop for StopWriters<'_> {
    fn drop(&mut self) {
        self.0.ended.store(true, Ordering::SeqCst);
    }
}

impl Workload {
    /// Creates the counters.
    pub(super) fn new(cluster: &Cluster) -> Workload {
        (0..COUNTERS).for_each(|number| drop(cluster.api(0).apply(&counter(number))));
        Workload {
            history: CounterHistory::new(COUNTERS),
            objects: Objects::new(OBJECTS),
            tries: AtomicU64::new(0),
            paused: AtomicBool::new(false),
            busy: AtomicU64::new(0),
            ended: AtomicBool::new(false),
        }
    }

    /// Writes through one node until stopped.
    pub(super) fn work(&self, api: &Api, seed: u64) {
        let mut random = Random::new(seed);
        while !self.ended.load(Ordering::SeqCst) {
            self.busy.fetch_add(1, Ordering::SeqCst);
            if !self.paused.load(Ordering::SeqCst) {
                match random.below(2) {
                    0 => self.increment(api, random.below(COUNTERS)),
                    _ => self.mutate(api, random.below(OBJECTS), &mut random),
                }
            }
            self.busy.fetch_sub(1, Ordering::SeqCst);
            wait::pause();
        }
    }

    /// Runs `work` while the writers are paused.
    pub(super) fn while_paused<T>(&self, work: impl FnOnce() -> T) -> T {
        self.paused.store(true, Ordering::SeqCst);
        wait::until("the writers pause", || match self.busy.load(Ordering::SeqCst) {
            0 => Ok(()),
            busy => Err(format!("{busy} are busy")),
        });
        let done = work();
        self.paused.store(false, Ordering::SeqCst);
        done
    }

    /// The objects' histories since the last call. Writers must be paused.
    pub(super) fn checkpoint(&self, api: &Api) -> Vec<Segment> {
        let contents: Vec<Content> = (0..OBJECTS)
            .map(|number| wait::until("an object is read", || content(api, number).map(|(content, _)| content)))
            .collect();
        self.objects.checkpoint(&contents)
    }

    /// Creates, replaces or deletes an object by compare-and-set.
    fn mutate(&self, api: &Api, number: usize, random: &mut Random) {
        let request = self.objects.begin(number);
        let Ok((from, mut found)) = content(api, number) else {
            return self.objects.discard(&request);
        };
        self.objects.read(&request, from);
        let (object, fresh) = (object(number), self.tries.fetch_add(1, Ordering::Relaxed));
        let path = crate::api::path_of(&object);
        let is_removed = from.is_some() && random.below(3) == 0;
        let to = (!is_removed).then_some(fresh);
        let request = self.objects.begin(number);
        let response = if is_removed {
            let version = &found["metadata"]["resourceVersion"];
            api.send("DELETE", &path, &json!({"preconditions": {"resourceVersion": version}}))
        } else if from.is_some() {
            found["data"]["value"] = fresh.to_string().into();
            api.send("PUT", &path, &found)
        } else {
            let mut object = object;
            object["data"]["value"] = fresh.to_string().into();
            api.create(&object)
        };
        let written = match response.map(|response| response.status) {
            Ok(200 | 201) => Written::Acknowledged,
            Ok(404 | 409) => Written::Refused,
            Ok(507) => return self.objects.discard(&request),
            Ok(_) | Err(_) => Written::Unknown,
        };
        self.objects.changed(&request, (from, to), written);
    }

    /// Increments a counter by compare-and-set.
    fn increment(&self, api: &Api, number: usize) {
        let path = crate::api::path_of(&counter(number));
        let least = self.history.least(number);
        let Ok(response) = api.get(&path) else { return };
        if response.status != 200 {
            return;
        }
        let mut object = response.json();
        let value = value_of(&object);
        self.history.read(number, least, value);
        object["data"]["value"] = (value + 1).to_string().into();
        self.tries.fetch_add(1, Ordering::Relaxed);
        let written = match api.send("PUT", &path, &object).map(|response| response.status) {
            Ok(200) => Written::Acknowledged,
            // With a full disk, the write is never proposed.
            Ok(409 | 507) => Written::Refused,
            Ok(_) | Err(_) => Written::Unknown,
        };
        self.history.wrote(number, value + 1, written);
    }
}

/// Reads all counters.
pub(super) fn values(api: &Api) -> Vec<u64> {
    (0..COUNTERS)
        .map(|number| value_of(&api.read(&counter(number))))
        .collect()
}

/// Reads an object, and returns its value and its JSON.
fn content(api: &Api, number: usize) -> Result<(Content, Value), String> {
    let response = api.get(&crate::api::path_of(&object(number)));
    let response = response.map_err(|error| error.to_string())?;
    match response.status {
        200 => {
            let object = response.json();
            Ok((Some(value_of(&object)), object))
        }
        404 => Ok((None, Value::Null)),
        status => Err(format!("{status}: {}", response.text())),
    }
}

fn counter(number: usize) -> Value {
    manifest::config_map(&format!("counter-{number}"), "0")
}

fn object(number: usize) -> Value {
    manifest::config_map(&format!("object-{number}"), "0")
}

fn value_of(object: &Value) -> u64 {
    let value = object["data"]["value"].as_str().and_then(|value| value.parse().ok());
    value.unwrap_or_else(|| panic!("a counter has a value: {object}"))
}
