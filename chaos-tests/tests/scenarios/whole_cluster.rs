//! Cases without a fault that use the default namespace, or judge the whole cluster's log, history or metrics. They run one at a time.
//!
//! Needs BIND, fail2ban, Go, HAProxy, kubectl, Prometheus and the tools: curl, openssl.

use guideway_chaos_tests::Cluster;
use guideway_chaos_tests::scenario::Scenario;

use crate::{
    acme, bad_input, drains, fail2ban, history, import_haproxy, kubectl, locked_doors, metrics, monitoring, rest_api,
    steady_state,
};

#[test]
fn clients_of_the_api() {
    // A stalled machine must not mark a node DOWN: that changes the addresses, and so the version, of each Gateway.
    Scenario::on(Cluster::start_with(&["raft.liveness_timeout=\"10s\""]))
        // It counts the objects.
        .alone(kubectl::kubectl_applies_changes_and_deletes)
        .alone(steady_state::new_sessions_write_no_log_entry)
        .alone(history::a_bad_change_is_found_and_undone)
        .alone(rest_api::rest_guide_commands_work)
        .alone(bad_input::bad_input_is_refused_and_traffic_goes_on)
        // It leaves a member that never starts.
        .alone(locked_doors::reused_join_token_is_rejected_and_logged)
        .finish();
}

#[test]
fn companion_programs() {
    Scenario::on(Cluster::start())
        // It counts the Secrets.
        .alone(acme::tls_alpn::exposed_service_gets_and_renews_its_certificate)
        .alone(monitoring::every_dashboard_query_has_data)
        .alone(metrics::each_node_serves_documented_metrics)
        .alone(drains::node_drain_closes_tcp_and_keeps_udp)
        .alone(import_haproxy::single_writer::stick_on_dst_track_and_overflow_agree)
        .alone(fail2ban::fail2ban_bans_and_unbans_on_every_node)
        .finish();
}
