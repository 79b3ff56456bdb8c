//! Declares metrics. Each component lists its own with [`declare!`], and `docs/reference/metrics.md` is generated from those lists.
#![forbid(unsafe_code)]

pub use metrics::Unit;

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Only rises.
    Counter,
    /// Rises and falls.
    Gauge,
    /// Distribution.
    Histogram,
}

/// The descriptor of one metric.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// Full name.
    pub name: &'static str,
    /// Counter, gauge or histogram.
    pub kind: MetricKind,
    /// Base unit.
    pub unit: Unit,
    /// Label names. A series with the label `route`, `listener`, `endpoint`, `namespace` or `source` ends with that object.
    pub labels: &'static [&'static str],
    /// One sentence.
    pub help: &'static str,
}

/// Declares a constant for each metric, and a list of them all that begins with the metrics in its brackets.
///
/// ```text
/// declare! {
///     pub(crate) const ALL = [];
///
///     REQUESTS: Counter("guideway_api_requests_total", Count, ["verb"]) =
///         "API requests";
/// }
/// ```
#[macro_export]
macro_rules! declare {
    (
        $(#[$attribute:meta])* $visibility:vis const $list:ident = [$($other:expr),* $(,)?];
        $($constant:ident: $kind:ident($name:literal, $unit:ident, $labels:expr) = $help:literal;)*
    ) => {
        $(
            #[doc = concat!("`", $name, "`")]
            $visibility const $constant: $crate::Metric = $crate::Metric {
                name: $name,
                kind: $crate::MetricKind::$kind,
                unit: $crate::Unit::$unit,
                labels: &$labels,
                help: $help,
            };
        )*
        $(#[$attribute])* $visibility const $list: &[$crate::Metric] = &[$($other,)* $($constant,)*];
    };
}

/// Gives the recorder each metric's unit and help text, which ends with its labels.
pub fn describe(metrics: &[Metric]) {
    for metric in metrics {
        let help = match (metric.help.trim_end_matches('.'), metric.labels) {
            (help, []) => help.to_owned(),
            (help, labels) => format!("{help} (labels: {})", labels.join(", ")),
        };
        match metric.kind {
            MetricKind::Counter => metrics::describe_counter!(metric.name, metric.unit, help),
            MetricKind::Gauge => metrics::describe_gauge!(metric.name, metric.unit, help),
            MetricKind::Histogram => metrics::describe_histogram!(metric.name, metric.unit, help),
        }
    }
}
