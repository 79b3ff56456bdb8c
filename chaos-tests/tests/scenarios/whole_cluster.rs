//! Cases without a fault that use the default namespace, or judge the whole cluster's log, history or metrics. They run one at a time.
//!
//! Needs BIND, fail2ban, Go, HAProxy, kubectl, Prometheus and the tools: curl, openssl.

use guideway_chaos_tests::Cluster;
use guideway_chaos_tests::scenario::Scenario;

use crate::{configuration, draining, import, limits, observability, routing, security, tls};

#[test]
fn clients_of_the_api() {
    // A stalled machine must not mark a node DOWN: that changes the addresses, and so the version, of each Gateway.
    Scenario::on(Cluster::start_with(&["raft.liveness_timeout=\"10s\""]))
        // It counts the objects.
        .alone(configuration::kubectl::kubectl_applies_changes_and_deletes)
        .alone(routing::steady_state::new_sessions_write_no_log_entry)
        .alone(configuration::history::a_bad_change_is_found_and_undone)
        .alone(configuration::rest_api::rest_guide_commands_work)
        .alone(configuration::bad_input::bad_input_is_refused_and_traffic_goes_on)
        // It leaves a member that never starts.
        .alone(security::locked_doors::reused_join_token_is_rejected_and_logged)
        .finish();
}

#[test]
fn companion_programs() {
    Scenario::on(Cluster::start())
        // It counts the Secrets.
        .alone(tls::acme::tls_alpn::exposed_service_gets_and_renews_its_certificate)
        .alone(observability::monitoring::every_dashboard_query_has_data)
        .alone(observability::metrics::each_node_serves_documented_metrics)
        .alone(draining::drains::node_drain_closes_tcp_and_keeps_udp)
        .alone(import::haproxy::single_writer::stick_on_dst_track_and_overflow_agree)
        .alone(limits::fail2ban::fail2ban_bans_and_unbans_on_every_node)
        .finish();
}
