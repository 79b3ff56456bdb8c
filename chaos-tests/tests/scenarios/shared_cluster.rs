//! Proxied routes to the workload's own servers, without a fault. Cases that look at the whole cluster run first, one at a time.
//!
//! Needs kubectl and the tools: openssl.

use guideway_chaos_tests::Cluster;
use guideway_chaos_tests::scenario::Scenario;

use crate::{configuration, draining, health, limits, observability, routing, tls};

#[test]
fn routes() {
    Scenario::on(Cluster::start())
        .together(
            1,
            [
                Cluster::case(observability::traffic_stats::failures_are_summed_over_nodes_and_lead_to_their_sessions),
                Cluster::case(limits::cluster_limits::node_scope_admits_the_limit_on_each_node),
                Cluster::case(routing::route_review::review_predicts_the_endpoint),
                Cluster::case(routing::port_ranges::a_thousand_tcp_ports_are_served_and_shrink_without_loss),
                Cluster::case(routing::port_ranges::a_client_has_one_endpoint_on_every_port_and_node),
                Cluster::case(routing::port_ranges::datagrams_reach_the_same_port_and_come_back_from_it),
            ],
        )
        .together(
            3,
            [
                Cluster::case(routing::contract::conditions_and_traffic_agree),
                Cluster::case(routing::live_sessions::sessions_survive_fifty_plan_changes),
                Cluster::case(tls::client_certificates::only_valid_client_certificates_are_accepted),
                Cluster::case(observability::session_pages::pages_by_age_neither_overlap_nor_skip),
                Cluster::case(routing::weights::shares_follow_weights_and_invalid_refs_keep_theirs),
                Cluster::case(tls::sni::services_share_a_port_by_sni),
                Cluster::case(routing::balancing::affinity_group::affinity_spans_ports_and_nodes),
                Cluster::case(routing::balancing::algorithms::round_robin_follows_the_weights_exactly),
                Cluster::case(routing::balancing::algorithms::least_connections_prefers_the_idle_endpoint),
                Cluster::case(routing::balancing::standby::a_standby_endpoint_takes_over_without_a_health_check),
                Cluster::case(routing::balancing::standby::failback_keeps_or_closes_the_sessions_of_a_standby_endpoint),
                Cluster::case(limits::cluster_limits::rate_limit_counts_the_udp_flows_of_every_node),
                Cluster::case(limits::cluster_limits::limits_hold_wherever_traffic_arrives),
                Cluster::case(limits::cluster_limits::queued_connection_gets_slot_from_another_node),
                Cluster::case(limits::cluster_limits::standby_overflow_waits_for_the_whole_limit),
                Cluster::case(limits::cluster_limits::least_connections_counts_every_node),
                Cluster::case(configuration::expose::a_tcp_service_is_exposed_updated_and_deleted),
                Cluster::case(configuration::expose::servers_are_added_and_removed_one_at_a_time),
                Cluster::case(configuration::expose::udp_and_tls_services_share_a_port_number),
                Cluster::case(configuration::expose::a_dry_run_prints_manifests_that_serve),
                Cluster::case(tls::gateway_tls::upstream_tls_presents_the_gateway_certificate),
                Cluster::case(configuration::accepted_settings::service_endpoints_and_affinity_take_effect),
                Cluster::case(configuration::get_delete::a_session_is_shown_and_closed),
                Cluster::case(observability::diagnosis::loops::forwarding_loops_are_broken_and_named),
                Cluster::case(observability::traffic_stats::retry_counts_against_the_endpoint_only),
                Cluster::case(observability::traffic_stats::udp_flows_and_denied_datagrams_are_counted),
                Cluster::case(
                    observability::traffic_stats::a_tenant_sees_only_its_namespace_and_bad_queries_are_explained,
                ),
            ],
        )
        .finish();
}

#[test]
fn drains_and_health() {
    Scenario::on(Cluster::start())
        .together(
            1,
            [
                Cluster::case(draining::drain_command::an_endpoint_is_drained_with_progress_and_undrained),
                Cluster::case(draining::drain_command::a_drain_says_what_it_waits_for_and_closes_idle_sessions),
                Cluster::case(draining::drain_command::a_node_is_drained_by_name),
                Cluster::case(draining::drain_command::a_running_drain_is_cancelled_or_given_a_deadline),
                Cluster::case(health::verdicts::flapping_endpoint_is_damped),
            ],
        )
        .together(
            3,
            [
                Cluster::case(routing::single_writer::switchover::it_waits_for_a_slow_check),
                Cluster::case(routing::single_writer::switchover::a_signal_ends_the_command_before_the_writer_returns),
                Cluster::case(routing::single_writer::switchover::the_command_ends_with_a_killed_switchover),
                Cluster::case(routing::slow_start::added_endpoint_ramps_up_in_steps),
                Cluster::case(routing::slow_start::recovered_endpoint_starts_slowly),
                Cluster::case(health::verdicts::down_endpoint_is_skipped_until_it_recovers),
                Cluster::case(health::verdicts::close_on_down_and_fail_open),
                Cluster::case(health::verdicts::panic_threshold_overrides_local_health),
                Cluster::case(health::verdicts::first_recovered_endpoint_bypasses_damping),
                Cluster::case(health::verdicts::passive_check_ejects_on_one_node),
                Cluster::case(draining::drains::deadline_closes_udp_flows_at_the_rate),
                Cluster::case(draining::drains::draining_the_last_endpoint_needs_force),
                Cluster::case(draining::rolling_restart::rolling_endpoint_restart_fails_no_connection),
                Cluster::case(draining::rolling_restart::unchecked_dead_endpoints_fail_no_connection),
            ],
        )
        .finish();
}
