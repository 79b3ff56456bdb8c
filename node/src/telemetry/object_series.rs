//! Stores the metric series that belong to a route, listener, endpoint, namespace or source, and ends them with it.
//!
//! The Prometheus exporter can only drop series that are idle, which would also reset the counters of a quiet route.

mod histogram;
mod object;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Label, SharedString};
use metrics_exporter_prometheus::formatting::{sanitize_label_value, write_help_line, write_type_line};

use self::histogram::Buckets;
pub(crate) use self::histogram::SECONDS_BUCKETS;
pub(crate) use self::object::ConfiguredObjects;
use self::object::Object;

/// How long series outlive their object, so that a scrape sees their last values.
pub(crate) const RETENTION: Duration = Duration::from_secs(120);

/// Objects that a scrape renders under one lock. Data plane threads wait for that lock to register a series.
const OBJECTS_PER_LOCK: usize = 64;

/// The series of all objects.
#[derive(Default)]
pub(crate) struct ObjectSeries(Mutex<Table>);

#[derive(Default)]
struct Table {
    objects: BTreeMap<Object, Group>,
    /// The number of objects under each limit and namespace.
    counts: BTreeMap<(usize, String), usize>,
    help: BTreeMap<String, SharedString>,
}

/// The series of one object, by metric name and rendered labels.
#[derive(Default)]
struct Group {
    series: BTreeMap<(KeyName, Box<str>), Value>,
    /// When a sweep first found the object neither configured nor in use.
    unused_since: Option<Instant>,
}

#[derive(Clone)]
enum Value {
    Counter(Arc<AtomicU64>),
    Gauge(Arc<AtomicU64>),
    Histogram(Arc<Buckets>),
}

impl ObjectSeries {
    pub(crate) fn describe(&self, name: &KeyName, help: SharedString) {
        self.lock().help.insert(name.as_str().to_owned(), help);
    }

    /// `None` if the key has no label of an object.
    pub(crate) fn counter(&self, key: &Key) -> Option<Counter> {
        match self.register(key, || Value::Counter(Arc::default()))? {
            Value::Counter(value) => Some(Counter::from_arc(value)),
            Value::Gauge(_) | Value::Histogram(_) => None,
        }
    }

    /// `None` if the key has no label of an object.
    pub(crate) fn gauge(&self, key: &Key) -> Option<Gauge> {
        match self.register(key, || Value::Gauge(Arc::default()))? {
            Value::Gauge(value) => Some(Gauge::from_arc(value)),
            Value::Counter(_) | Value::Histogram(_) => None,
        }
    }

    /// `None` if the key has no label of an object.
    pub(crate) fn histogram(&self, key: &Key) -> Option<Histogram> {
        match self.register(key, || Value::Histogram(Arc::default()))? {
            Value::Histogram(value) => Some(Histogram::from_arc(value)),
            Value::Counter(_) | Value::Gauge(_) => None,
        }
    }

    /// Drops the series of objects that have been neither configured nor in use for [`RETENTION`].
    pub(crate) fn sweep(&self, configured: &ConfiguredObjects, now: Instant) {
        let mut table = self.lock();
        let Table { objects, counts, .. } = &mut *table;
        let mut ended = Vec::new();
        objects.retain(|object, group| {
            if configured.contains(object) || group.series.values().any(Value::is_in_use) {
                group.unused_since = None;
                return true;
            }
            if now.duration_since(*group.unused_since.get_or_insert(now)) < RETENTION {
                return true;
            }
            if let Some(quota) = object.quota() {
                counts.entry(quota).and_modify(|count| *count -= 1);
            }
            ended.push(std::mem::take(group));
            false
        });
        counts.retain(|_, count| *count > 0);
        // The series are freed without the lock.
        drop(table);
    }

    /// Appends all series in the text exposition format.
    pub(crate) fn render(&self, page: &mut String) {
        let mut families: BTreeMap<KeyName, String> = BTreeMap::new();
        let mut after = Bound::Unbounded;
        loop {
            let table = self.lock();
            let mut last = None;
            for (object, group) in table.objects.range((after, Bound::Unbounded)).take(OBJECTS_PER_LOCK) {
                for ((name, labels), value) in &group.series {
                    let text = families.entry(name.clone());
                    let text = text.or_insert_with(|| table.header(name.as_str(), value));
                    value.render(text, name.as_str(), labels);
                }
                last = Some(object);
            }
            let Some(last) = last else { break };
            after = Bound::Excluded(last.clone());
        }
        for text in families.into_values() {
            page.push_str(&text);
            page.push('\n');
        }
    }

    /// Beyond its namespace's quota, a new object's series are added to those labelled `_other`.
    fn register(&self, key: &Key, new: impl FnOnce() -> Value) -> Option<Value> {
        let mut object = Object::of(key.labels())?;
        let mut labels = rendered(key.labels());
        let mut table = self.lock();
        let mut exceeded = None;
        if !table.objects.contains_key(&object)
            && let Some((limit, namespace)) = object.quota()
        {
            let count = table.counts.entry((limit, namespace.clone())).or_default();
            if *count < limit {
                *count += 1;
            } else {
                let other = object::aggregated(key.labels(), &namespace);
                (object, labels) = (Object::of(other.iter())?, rendered(other.iter()));
                exceeded = Some(namespace);
            }
        }
        let group = table.objects.entry(object).or_default();
        group.unused_since = None;
        let series = group.series.entry((key.name_shared(), labels));
        let value = series.or_insert_with(new).clone();
        drop(table);
        if let Some(namespace) = exceeded {
            let name = guideway_dataplane::metrics::SHARE_EXCEEDED.name;
            metrics::counter!(name, "resource" => "metric_labels", "namespace" => namespace).increment(1);
        }
        Some(value)
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn header(&self, name: &str, value: &Value) -> String {
        let mut text = String::new();
        if let Some(help) = self.help.get(name) {
            write_help_line(&mut text, name, None, None, help);
        }
        let kind = match value {
            Value::Counter(_) => "counter",
            Value::Gauge(_) => "gauge",
            Value::Histogram(_) => "histogram",
        };
        write_type_line(&mut text, name, None, None, kind);
        text
    }
}

impl Value {
    /// A handle is held, or a gauge still counts something, such as forwarded sessions on a deleted route.
    fn is_in_use(&self) -> bool {
        match self {
            Value::Counter(value) => Arc::strong_count(value) > 1,
            Value::Gauge(value) => Arc::strong_count(value) > 1 || f64::from_bits(value.load(Ordering::Acquire)) > 0.0,
            Value::Histogram(value) => Arc::strong_count(value) > 1,
        }
    }

    fn render(&self, text: &mut String, name: &str, labels: &str) {
        let written = match self {
            Value::Counter(value) => writeln!(text, "{name}{{{labels}}} {}", value.load(Ordering::Acquire)),
            Value::Gauge(value) => {
                let value = f64::from_bits(value.load(Ordering::Acquire));
                writeln!(text, "{name}{{{labels}}} {value}")
            }
            Value::Histogram(buckets) => buckets.render(text, name, labels),
        };
        debug_assert!(written.is_ok(), "writing to a string cannot fail");
    }
}

fn rendered<'a>(labels: impl Iterator<Item = &'a Label>) -> Box<str> {
    let pairs = labels.map(|label| format!("{}=\"{}\"", label.key(), sanitize_label_value(label.value())));
    pairs.collect::<Vec<String>>().join(",").into()
}
