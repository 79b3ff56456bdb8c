//! Puts the nodes' findings into words.

use std::collections::{BTreeMap, BTreeSet};

use guideway_plan::Explanation;
use guideway_plan::diagnosis::{Cause, Finding, Subject, summarize};

use crate::condition::enumerate;
use crate::view::StateView;
use crate::wording;

/// A finding, with the node that reports it and its listener and route.
pub(super) struct Sighting<'a> {
    pub(super) node: &'a str,
    pub(super) subject: &'a Subject,
    pub(super) finding: &'a Finding,
}

impl Sighting<'_> {
    /// Its part of a condition's message.
    pub(super) fn describe(&self, state: &dyn StateView) -> String {
        let listener = &self.subject.listener.listener;
        let text = wording::explain(state, self.finding);
        format!("node {:?}, listener {listener:?}: {text}", self.node)
    }
}

/// One sentence for each cause, which begins with the endpoints and names the nodes unless all report it.
pub(super) fn explain(state: &dyn StateView, found: &BTreeMap<Cause, Vec<Sighting<'_>>>) -> Explanation {
    let live = state.serving_nodes().filter(|(_, node)| node.live).count();
    let causes = found.values().map(|sightings| {
        let findings = Vec::from_iter(sightings.iter().map(|sighting| sighting.finding));
        let endpoints = BTreeSet::from_iter(findings.iter().filter_map(|finding| finding.endpoint));
        let text = summarize(&findings, &enumerate(&Vec::from_iter(endpoints), ", "));
        let nodes = BTreeSet::from_iter(sightings.iter().map(|sighting| sighting.node));
        match nodes.len() < live {
            true => format!("{text}, on {}", enumerate(&Vec::from_iter(nodes), ", ")),
            false => text,
        }
    });
    let remedies = found.keys().map(|cause| wording::advice(state, *cause));
    Explanation::new(Vec::from_iter(causes).join(". "), Vec::from_iter(remedies).join(". "))
}
