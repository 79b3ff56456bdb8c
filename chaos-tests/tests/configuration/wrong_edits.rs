//! Promise: no edit stops a service in silence. If traffic stops, the write warned or `--wait` failed; and `guideway status`,
//! `guideway stats`, the dashboard's statistics and an alert all show it.
//!
//! Needs root, Prometheus and the tools: ip, nft, openssl.
//!
//! `GUIDEWAY_SEED` selects the edits. With `GUIDEWAY_SOAK` all are tried, or those whose description contains `GUIDEWAY_EDIT`.

mod edits;
mod service;
mod signals;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::Site;
use guideway_chaos_tests::random::Random;
use guideway_chaos_tests::{manifest, wait};
use serde_json::json;

use self::edits::Edit;
use self::service::{Service, Shape, run};

/// Each edit has a service in a namespace of its own, so several run at once.
const WORKERS: u8 = 6;

pub(crate) fn no_wrong_edit_is_silent(site: &mut Site) {
    let seed = std::env::var("GUIDEWAY_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let mut cases = edits::shuffled(site, &mut Random::new(seed));
    match std::env::var_os("GUIDEWAY_SOAK") {
        Some(_) => {
            cases.retain(|case| format!("{case:?}").contains(&std::env::var("GUIDEWAY_EDIT").unwrap_or_default()))
        }
        None => {
            let rest = cases.split_off(3 * usize::from(WORKERS));
            cases.extend(rest.into_iter().filter(edits::is_always_tried));
        }
    }
    let (cases, results) = (Mutex::new(cases), Mutex::new(Vec::new()));
    let next = || cases.lock().expect("a lock").pop();
    let work = |slot| {
        while let Some((shape, edit)) = next() {
            let result = try_edit(site, slot, shape, &edit);
            results
                .lock()
                .expect("a lock")
                .push(result.map_err(|error| format!("{shape:?} {edit:?}: {error}")));
        }
    };
    std::thread::scope(|scope| (0..WORKERS).for_each(|slot| drop(scope.spawn(move || work(slot)))));
    let results = results.into_inner().expect("a lock");
    let outages = results.iter().filter(|result| **result == Ok(true)).count();
    let silent = Vec::from_iter(results.iter().filter_map(|result| result.clone().err()));
    let summary = format!(
        "seed {seed}: {} edits, {outages} reported outages, {} silent\n",
        results.len(),
        silent.len()
    );
    std::io::Write::write_all(&mut std::io::stderr(), summary.as_bytes()).ok();
    assert!(silent.is_empty() && outages > 0, "{summary}{}", silent.join("\n"));
}

/// Whether the edit stopped the traffic; an error if it did so in silence.
fn try_edit(site: &Site, slot: u8, shape: Shape, edit: &Edit) -> Result<bool, String> {
    let service = Service::new(site, slot, shape);
    service.start(site);
    let stop = AtomicBool::new(false);
    let result = std::thread::scope(|scope| {
        let _stop = wait::StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                service.is_reachable();
                (0..5).for_each(|_| wait::pause());
            }
        });
        service.wait_until_counted(site);
        let (command, object) = edit.command(&service);
        let output = run(site, command, &[object]);
        // A change of nothing waits until the nodes have applied everything before it.
        run(site, "apply --wait", &[manifest::namespace("default")]).expect("the nodes catch up");
        let is_stopped = || !(0..3).any(|_| service.is_reachable());
        if !is_stopped() {
            return Ok(false);
        }
        let shown = signals::wait_until_shown(site, &service.name, is_stopped);
        match output {
            Ok(text) if shown != Ok(false) && !text.to_lowercase().contains("warning") => {
                Err(format!("the command said only: {text}"))
            }
            _ => shown,
        }
    });
    service.remove(site);
    result
}

pub(crate) fn changes_of_nat_sources_warn(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    let addresses = Vec::from_iter(
        (210..213)
            .flat_map(|last| site.host(last))
            .map(|address| address.to_string()),
    );
    let pool = [manifest::address_pool(
        "sources",
        &addresses,
        json!({"purpose": "Source"}),
    )];
    for command in ["apply --force-conflicts --dry-run", "apply --force-conflicts"] {
        let output = run(site, command, &pool).expect("accepted");
        assert!(
            output.contains("open NAT sessions break") && output.contains(&route.name),
            "{output}"
        );
    }
    let too_few = [manifest::address_pool(
        "sources",
        &addresses[..2],
        json!({"purpose": "Source"}),
    )];
    let output = run(site, "apply", &too_few).expect("accepted");
    assert!(output.contains("needs a source address"), "{output}");
    assert_eq!(signals::wait_until_shown(site, &route.name, || true), Ok(true));
    wait::until("the route is degraded", || {
        let stats = site.lab.guideway(1, "stats")?;
        stats.contains("Degraded 4/4").then_some(()).ok_or(stats)
    });
}
