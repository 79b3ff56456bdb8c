//! The metrics of a node, as Prometheus reads them.

use std::collections::BTreeMap;

use crate::cluster::Cluster;
use crate::{http, wait};

/// Sum of the samples of `metric` on one page that carry all of these labels.
pub fn sum(page: &str, metric: &str, labels: &[(&str, &str)]) -> f64 {
    total(series(page, metric, labels).map(|(_, value)| value))
}

/// [`sum`], but of a counter's increase since an earlier page, if that is of the same process.
pub fn sum_since(page: &str, earlier: &str, metric: &str, labels: &[(&str, &str)]) -> f64 {
    let started = |page| sum(page, "process_start_time_seconds", &[]);
    let is_continued = metric.ends_with("_total") && started(page) == started(earlier);
    let before = BTreeMap::from_iter(series(earlier, metric, labels).filter(|_| is_continued));
    total(series(page, metric, labels).map(|(name, value)| value - before.get(name).unwrap_or(&0.0)))
}

/// The label sets and values of a metric that carry all of these labels.
fn series<'a>(
    page: &'a str,
    metric: &'a str,
    labels: &[(&str, &str)],
) -> impl Iterator<Item = (&'a str, f64)> + use<'a> {
    let wanted: Vec<String> = labels.iter().map(|(key, value)| format!("{key}=\"{value}\"")).collect();
    page.lines()
        .filter_map(move |line| line.strip_prefix(metric))
        .filter(|rest| rest.starts_with(['{', ' ']))
        .filter(move |rest| wanted.iter().all(|label| rest.contains(label.as_str())))
        .filter_map(|rest| rest.rsplit_once(' '))
        .filter_map(|(name, value)| Some((name, value.parse().ok()?)))
}

fn total(values: impl Iterator<Item = f64>) -> f64 {
    // An empty sum is -0, which looks odd in messages.
    values.sum::<f64>() + 0.0
}

impl Cluster {
    /// [`sum`] over the nodes named, at this moment; a node that does not answer counts as 0.
    ///
    /// On a shared cluster it leaves out the series of other namespaces.
    pub fn sample(&self, indexes: &[usize], metric: &str, labels: &[(&str, &str)]) -> f64 {
        let pages = indexes
            .iter()
            .filter_map(|index| http::send_pooled("GET", &self.node(*index).metrics, &[], &[]).ok());
        let is_own = |name: &str| {
            let Some(own) = self.namespace() else { return true };
            let mut scopes = [("namespace=\"", '"'), ("route=\"", '/')].into_iter();
            let found = scopes.find_map(|(label, end)| Some(name.split_once(label)?.1.split_once(end)?.0));
            found.is_none_or(|found| found == own)
        };
        let pages = Vec::from_iter(pages.map(|page| page.text()));
        let all = pages.iter().flat_map(|page| series(page, metric, labels));
        total(all.filter(|(name, _)| is_own(name)).map(|(_, value)| value))
    }

    /// Waits until [`Cluster::sample`] satisfies `wanted`.
    pub fn wait_sample(&self, indexes: &[usize], metric: &str, labels: &[(&str, &str)], wanted: impl Fn(f64) -> bool) {
        wait::until(&format!("{metric}{labels:?}"), || {
            let found = self.sample(indexes, metric, labels);
            if wanted(found) { Ok(()) } else { Err(found.to_string()) }
        });
    }
}
