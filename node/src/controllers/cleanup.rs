//! Frees what deleted objects leave behind on this node: metric series, traffic statistics and unused heap pages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_consensus::Consensus;
use guideway_dataplane::{DataPlane, memory};

use crate::data_path::CurrentPlan;
use crate::telemetry::object_series::{ConfiguredObjects, ObjectSeries, RETENTION};

const INTERVAL: Duration = Duration::from_secs(30);

pub(crate) fn run(
    consensus: Consensus,
    plan: CurrentPlan,
    series: Arc<ObjectSeries>,
    data_plane: &DataPlane,
) -> impl Future<Output = ()> + use<> {
    let accounting = data_plane.accounting();
    async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let state = consensus.state();
            let (plan, series, accounting) = (plan.get(), Arc::clone(&series), Arc::clone(&accounting));
            let clean = move || {
                if let Some(plan) = plan {
                    let configured = ConfiguredObjects::of(&state, &plan);
                    series.sweep(&configured, Instant::now());
                    accounting.retain_statistics(RETENTION, |key| configured.has_statistics(key));
                }
                memory::trim();
            };
            if let Err(error) = tokio::task::spawn_blocking(clean).await {
                tracing::warn!(%error, "failed to drop the metrics of deleted objects");
            }
        }
    }
}
