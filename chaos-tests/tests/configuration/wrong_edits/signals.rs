//! The places where an operator would see an outage.

use std::path::Path;
use std::time::Instant;

use guideway_chaos_tests::lab::site::Site;
use guideway_chaos_tests::{program, repository, wait};
use serde_json::{Value, json};

/// Waits until every place shows a problem of the service with this name. `Ok(false)` if its traffic resumes first.
pub(super) fn wait_until_shown(site: &Site, name: &str, is_stopped: impl Fn() -> bool) -> Result<bool, String> {
    let started = Instant::now();
    loop {
        match is_shown(site, name) {
            Ok(()) => return Ok(true),
            Err(_) if !is_stopped() => return Ok(false),
            Err(missing) if started.elapsed() > wait::DEADLINE => return Err(missing),
            Err(_) => (0..25).for_each(|_| wait::pause()),
        }
    }
}

fn is_shown(site: &Site, name: &str) -> Result<(), String> {
    let items = site.lab.api(1).list("/apis/guideway.dev/v1alpha1/trafficstats", 1000)?;
    let is_about = |item: &&Value| {
        let (status, metadata) = (&item["status"], &item["metadata"]);
        status["state"] != "Up"
            && status["problems"].is_array()
            && format!("{metadata}{}", status["problems"]).contains(name)
    };
    let item = items.iter().find(is_about).ok_or("TrafficStats show no problem")?;
    for command in ["status", "stats"] {
        let output = site.lab.guideway(1, command)?.to_lowercase();
        if !output
            .split_once("problems:")
            .is_some_and(|(_, problems)| problems.contains(name))
        {
            return Err(format!("`guideway {command}` shows no problem:\n{output}"));
        }
    }
    fires_alert(
        site,
        if item["spec"]["scope"] == "Cluster" {
            "scope=\"cluster\""
        } else {
            name
        },
    )
}

/// Has Prometheus evaluate the shipped rules on the cluster's series that contain `label`, as if they stayed so for ten minutes.
fn fires_alert(site: &Site, label: &str) -> Result<(), String> {
    let page = site
        .lab
        .api(1)
        .get("/metrics")
        .map_err(|error| error.to_string())?
        .text();
    let lines = page
        .lines()
        .filter(|line| line.starts_with("guideway_cluster_") && line.contains(label));
    let lines = lines.filter(|line| !line.contains("certificate_expires"));
    let samples = lines.filter_map(|line| line.rsplit_once(' '));
    let series =
        Vec::from_iter(samples.map(|(series, value)| json!({"series": series, "values": format!("{value}x10")})));
    let firing = json!({
        "expr": "group(ALERTS{alertstate=\"firing\"})", "eval_time": "10m", "exp_samples": [{"labels": "{}", "value": 1}],
    });
    let test = json!({"rule_files": ["rules.yml"], "tests": [{"interval": "1m", "input_series": series, "promql_expr_test": [firing]}]});
    let directory = tempfile::tempdir().expect("a directory");
    let rules = repository::read(Path::new("deploy/prometheus/guideway-rules.yml"));
    std::fs::write(directory.path().join("rules.yml"), rules).expect("written");
    std::fs::write(directory.path().join("test.yml"), test.to_string()).expect("written");
    let result = program::run(
        program::command("promtool")
            .args(["test", "rules", "test.yml"])
            .current_dir(&directory),
    );
    result
        .map(drop)
        .map_err(|error| format!("no alert fires on {}: {error}", json!(series)))
}
