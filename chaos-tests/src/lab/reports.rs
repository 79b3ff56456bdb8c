//! The metrics, sessions, status and access logs of a [`Site`].

use serde_json::Value;

use super::NODES;
use super::route::{Mode, Route};
use super::site::Site;
use crate::guest::Guest;
use crate::{samples, wait};

impl Site {
    /// The sum of a metric over nodes; one that does not answer counts as 0. Counters leave out what earlier cases have counted.
    pub fn sample(&self, nodes: &[u8], metric: &str, labels: &[(&str, &str)]) -> f64 {
        let baseline = |node| self.baselines.get(node).map_or("", String::as_str);
        let pages = nodes.iter().map(|node| (self.metrics(*node), baseline(node)));
        (pages.map(|(page, baseline)| samples::sum_since(&page, baseline, metric, labels))).sum()
    }

    /// Waits until the sum of a metric over nodes is at least `minimum`.
    pub fn wait_sample(&self, nodes: &[u8], metric: &str, labels: &[(&str, &str)], minimum: f64) {
        wait::until(&format!("{metric}{labels:?} on {nodes:?} reaches {minimum}"), || {
            let sum = self.sample(nodes, metric, labels);
            (sum >= minimum).then_some(()).ok_or_else(|| sum.to_string())
        });
    }

    /// Waits until no node proxies a connection of these routes, and all that run have the flows of all forwarded sessions.
    pub fn wait_for_handovers<'a>(&self, routes: impl IntoIterator<Item = &'a Route>) {
        let (running, routes) = (self.lab.running(), Vec::from_iter(routes));
        wait::until("every connection is handed over and replicated", || {
            // The gauges lag, so by themselves they may all describe the time before the latest connections.
            let answer = self.lab.api(running[0]).get("/apis/guideway.dev/v1alpha1/sessions");
            let list = answer.map_err(|error| error.to_string())?.json();
            let all = list["items"].as_array().ok_or_else(|| list.to_string())?;
            let (sessions, proxied): (Vec<&Value>, Vec<&Value>) = all
                .iter()
                .partition(|session| (Mode::FORWARDED.iter()).any(|mode| session["spec"]["forwarding"] == mode.name()));
            let is_own = |session: &&Value| {
                routes
                    .iter()
                    .any(|route| session["spec"]["listener"]["name"] == route.name)
            };
            if let Some(proxied) = proxied.into_iter().find(is_own) {
                return Err(format!("{proxied} is proxied"));
            }
            let flows = |node, state| self.sample(&[node], "guideway_forwarding_flows", &[("state", state)]);
            let carried: f64 = running.iter().map(|node| flows(*node, "carried")).sum();
            let known: Vec<f64> = running
                .iter()
                .map(|node| flows(*node, "carried") + flows(*node, "replica"))
                .collect();
            let count = sessions.len() as f64;
            let is_done = count > 0.0 && carried == count && known.iter().all(|known| *known == count);
            (is_done.then_some(())).ok_or_else(|| format!("{count} sessions, {carried} flows carried, {known:?} known"))
        });
    }

    /// Waits until `guideway status` on node 1 has, or lacks, a text. Returns its output.
    pub fn wait_for_status(&self, text: &str, is_expected: bool) -> String {
        wait::until(&format!("{text:?} in the status: {is_expected}"), || {
            let status = self.lab.guideway(1, "status")?;
            if status.contains(text) == is_expected {
                Ok(status)
            } else {
                Err(status)
            }
        })
    }

    pub(super) fn metrics(&self, node: u8) -> String {
        self.lab
            .api(node)
            .get("/metrics")
            .map(|page| page.text())
            .unwrap_or_default()
    }

    /// The nodes' last log lines and their forwarding metrics.
    pub(super) fn logs_and_metrics(&self) -> String {
        let mut report = self.lab.output();
        report.extend(self.lab.guest.as_ref().map(Guest::log));
        for &node in self.lab.members() {
            let page = self.metrics(node);
            let lines = page
                .lines()
                .filter(|line| line.starts_with("guideway_forwarding_") && !line.ends_with(" 0"));
            report.extend(lines.map(|line| format!("box {node}: {line}\n")));
        }
        report
    }

    /// The lines of all nodes' access logs.
    pub fn access_log(&self) -> Vec<Value> {
        let paths = NODES.map(|node| self.lab.boxes().folder(node).join("access.log"));
        let text: String = paths
            .iter()
            .filter_map(|path| std::fs::read_to_string(path).ok())
            .collect();
        text.lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect()
    }
}
