//! The process's metrics recorder: [`ObjectSeries`] for the series of objects, the Prometheus exporter for all others.

use std::sync::{Arc, Mutex, PoisonError};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder};

use crate::telemetry::object_series::{ObjectSeries, SECONDS_BUCKETS};

/// Reads what the recorder holds.
#[derive(Clone)]
pub(crate) struct RecorderHandle {
    pub(crate) exporter: PrometheusHandle,
    pub(crate) objects: Arc<ObjectSeries>,
}

struct NodeRecorder {
    exporter: PrometheusRecorder,
    objects: Arc<ObjectSeries>,
}

/// Installs the recorder at the first call; nodes of one process share it.
pub(crate) fn install() -> Result<RecorderHandle, BuildError> {
    static INSTALLED: Mutex<Option<RecorderHandle>> = Mutex::new(None);
    let mut installed = INSTALLED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(handle) = &*installed {
        return Ok(handle.clone());
    }
    let exporter = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &SECONDS_BUCKETS)?
        .build_recorder();
    let handle = RecorderHandle {
        exporter: exporter.handle(),
        objects: Arc::default(),
    };
    let objects = Arc::clone(&handle.objects);
    metrics::set_global_recorder(NodeRecorder { exporter, objects })
        .map_err(|error| BuildError::FailedToSetGlobalRecorder(metrics::SetRecorderError(error.0.exporter)))?;
    Ok(installed.insert(handle).clone())
}

impl Recorder for NodeRecorder {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.objects.describe(&name, help.clone());
        self.exporter.describe_counter(name, unit, help);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.objects.describe(&name, help.clone());
        self.exporter.describe_gauge(name, unit, help);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.objects.describe(&name, help.clone());
        self.exporter.describe_histogram(name, unit, help);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        (self.objects.counter(key)).unwrap_or_else(|| self.exporter.register_counter(key, metadata))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        (self.objects.gauge(key)).unwrap_or_else(|| self.exporter.register_gauge(key, metadata))
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        (self.objects.histogram(key)).unwrap_or_else(|| self.exporter.register_histogram(key, metadata))
    }
}
