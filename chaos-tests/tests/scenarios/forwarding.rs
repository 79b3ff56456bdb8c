//! The features of forwarded routes, and their hosts and networks. Cases that change routes or sysctls for good come last.
//!
//! Needs root, BIND, BIRD, chrony, Chromium, FreeRADIUS, kubectl, MariaDB, nginx, ngtcp2, PostgreSQL, Prometheus, Python, Redis, SIPp,
//! strongSwan, systemd and the tools: curl, ethtool, ip, nft, openssl, ss.

use guideway_chaos_tests::lab::profile::{Feature, Profile};
use guideway_chaos_tests::lab::route::Mode;
use guideway_chaos_tests::lab::site::{Site, Topology};
use guideway_chaos_tests::lab::{Layout, Setup};
use guideway_chaos_tests::scenario::{Case, Scenario};

use crate::{configuration, draining, floating, forwarding, health, install, observability, protocols, upgrades};

#[test]
fn features() {
    Scenario::on(Site::start_with(
        Topology::Layer2,
        &Setup::Plain,
        &Site::layout().patient(),
    ))
    .together(18, forwarding::policies::cases())
    .together(
        17,
        (forwarding::sessions::cases().chain(forwarding::bans::cases()))
            .chain([Case::new(forwarding::parity::all_modes_select_and_admit_alike)]),
    )
    .run(forwarding::bans::a_ban_of_everyone_locks_out_no_node)
    .run(observability::packet_trace::a_trace_follows_sessions_in_every_mode)
    .run(observability::packet_trace::a_trace_explains_refusals_and_handovers)
    .run(floating::placement::failback_keeps_connections_and_waits_for_a_flapping_node)
    .run(forwarding::packets::checksums_fragments_and_path_mtu_discovery_work)
    .finish();
}

#[test]
fn mode_auto() {
    Scenario::on(Site::start_auto(
        Topology::Layer2,
        &Setup::Plain,
        &Site::layout().keeping_flows(),
    ))
    .run(forwarding::quic::handover::preserved_client_address_is_handed_over)
    .run(forwarding::auto::auto_falls_back_to_the_proxy_and_says_why)
    .run(forwarding::auto::expose_prints_the_mode_in_force)
    .run(forwarding::auto::switched_off_endpoints_keep_no_other_route_proxied)
    .run(forwarding::auto::survival_condition_does_not_flap)
    .together(
        3,
        [
            Case::new(protocols::udp_guides::radius),
            Case::new(protocols::udp_guides::ipsec),
            Case::new(protocols::udp_guides::sip_and_rtp),
        ],
    )
    .run(forwarding::affinity::auto_keeps_affinity_through_changes_of_mode)
    .run(forwarding::handover::port_80_of_a_site_is_handed_over)
    .run(forwarding::handover::conditions::peers_may_differ_in_their_options)
    .run(forwarding::handover::conditions::streams_meet_loss_a_zero_window_a_half_close_a_reset_and_an_upgrade)
    .run(forwarding::client_address::bad_combinations_are_named)
    .run(forwarding::local_endpoints::replies_fit_the_path_mtu)
    .finish();
}

#[test]
fn transparency() {
    let layout = Site::layout().patient();
    Scenario::on(Site::start_auto(Topology::Layer2, &Setup::unit(), &layout))
        .run(forwarding::transparency::ports::short_sessions_outlast_the_nat_ports)
        .run(forwarding::transparency::ports::rtp_range_is_forwarded)
        .together(
            6,
            [
                Case::new(forwarding::transparency::outages_of_ten_seconds_end_no_connection),
                Case::new(forwarding::transparency::a_failure_that_the_proxy_lacks_is_caught),
                Case::new(forwarding::transparency::paths::far_connection_is_handed_over_once_it_is_old_and_quiet),
                Case::new(forwarding::transparency::paths::handshake_of_the_proxy_outlasts_a_change_of_mode),
                Case::new(forwarding::transparency::endpoints::udp_flows_leave_a_server_without_power),
                Case::new(forwarding::transparency::endpoints::blocked_source_address_makes_auto_proxy),
            ],
        )
        .run(forwarding::transparency::paths::proxy_paces_only_a_far_client)
        .run(forwarding::transparency::paths::narrow_client_affects_no_other)
        .run(forwarding::transparency::paths::fragments_may_arrive_in_any_order)
        .run(forwarding::transparency::on_nodes::clients_on_the_nodes_survive_a_move_or_are_reset)
        .run(forwarding::transparency::on_nodes::wildcard_server_shares_its_port_with_the_floating_address)
        .run(forwarding::transparency::what_succeeds_in_the_proxy_succeeds_in_auto)
        .run(forwarding::transparency::endpoints::udp_flows_with_the_client_address_leave_a_stopped_server)
        .run(forwarding::transparency::on_nodes::pool_interface_needs_no_address)
        .finish();
}

#[test]
fn real_networks() {
    Scenario::on(Site::start_auto(
        Topology::Layer2,
        &Setup::unit(),
        &Site::layout().patient(),
    ))
    .run(forwarding::real_networks::neighboring_addresses_stay_on_one_node)
    .run(forwarding::real_networks::jumbo_frames_pass_nodes_with_a_smaller_mtu)
    .alone(forwarding::real_networks::late_request_reaches_a_server_that_defers_accept)
    .run(forwarding::real_networks::bind_on_the_nodes_is_balanced_by_udp_and_tcp)
    .run(forwarding::real_networks::firewall_that_admits_only_the_nodes_is_named)
    .run(forwarding::real_networks::host_that_takes_the_address_later_is_named)
    .run(forwarding::lost_connections::first_connections_after_a_restart_of_all_nodes_survive)
    .run(forwarding::lost_connections::clients_of_a_frozen_node_are_not_reset_before_it_dies)
    .run(forwarding::real_networks::each_back_end_network_gets_its_own_sources)
    .finish();
}

#[test]
fn reports() {
    let https = [Mode::Proxy, Mode::Nat].map(|mode| {
        Case::new(move |site: &Site| observability::truth::https_requests_that_close_are_no_errors(site, mode))
    });
    Scenario::on(Site::start_auto(
        Topology::Layer2,
        &Setup::unit(),
        &Site::layout().patient(),
    ))
    .together(
        6,
        https.into_iter().chain([
            Case::new(observability::truth::firewall_that_blocks_a_listener_is_named),
            Case::new(observability::truth::route_is_not_healthy_while_every_endpoint_is_down),
            Case::new(observability::truth::survival_waits_for_the_nodes_and_names_a_proxied_family),
            Case::new(observability::truth::wrong_reports_are_caught),
        ]),
    )
    .run(observability::truth::forwarded_route_without_an_acl_is_named)
    .alone(|site: &Site| observability::truth::firewall_of_one_node_is_named(site, "UDP"))
    .run(observability::truth::failing_handovers_end_survival)
    .run(observability::truth::node_drain_warns_only_of_proxied_connections)
    .run(observability::truth::moves::planned_move_names_a_stale_neighbor)
    .run(observability::truth::moves::power_cut_is_reported_and_leaves_no_session_behind)
    .run(observability::truth::slowness::with_postgresql)
    .run(observability::truth::slowness::with_https)
    .finish();
}

#[test]
fn drains_upgrades_and_faults_combined() {
    let layout = Site::layout().with("shutdown.deadline", "\"2m\"");
    Scenario::on(Site::start_with(Topology::Layer2, &Setup::Plain, &layout))
        .run(forwarding::second_chance::a_move_a_drain_and_a_stop_reset_no_proxied_connection)
        .run(forwarding::combined::upgrade_of_a_drained_node_keeps_second_chances)
        .run(forwarding::combined::node_that_stalls_after_an_upgrade_resets_no_second_chance)
        .run(forwarding::combined::owner_that_misses_heartbeats_keeps_the_connections_whose_clients_are_alive)
        .run(forwarding::combined::records_are_sent_while_the_peer_port_is_blocked)
        .run(forwarding::combined::drain_waits_for_the_connections_of_a_lost_node)
        .run(observability::packet_trace::a_trace_is_bounded_and_outlasts_changes_of_the_nodes)
        .run(forwarding::affinity::affinity_outlasts_a_stop_of_all_nodes)
        .finish();
}

#[test]
fn planned_work() {
    Scenario::on(Site::start_auto(Topology::Layer2, &Setup::unit(), &Site::layout()))
        .run(upgrades::planned_work::rolling_restart_that_follows_readiness_keeps_connections)
        .run(upgrades::planned_work::paused_owner_keeps_its_proxied_connections)
        .run(upgrades::planned_work::node_without_the_flows_of_a_peer_is_no_successor)
        .finish();
}

#[test]
fn log_lines() {
    Scenario::on(Site::start_auto(Topology::Layer2, &Setup::Plain, &Site::layout()))
        .run(forwarding::logged_once::moves_a_restart_and_an_upgrade_leave_one_true_line_for_each_session)
        .run(forwarding::logged_once::session_keeps_its_id_and_its_earlier_names)
        .run(forwarding::logged_once::drain_waits_for_a_paused_node)
        .run(forwarding::logged_once::server_counts_the_sessions_of_a_renamed_route)
        .finish();
}

#[test]
fn containers_splits_and_filters() {
    Scenario::on(Site::start_auto(Topology::Layer2, &Setup::unit(), &Site::layout()))
        .alone(forwarding::network_filters::container_on_any_node_is_served)
        .alone(forwarding::network_filters::firewall_that_resets_the_source_address_makes_auto_proxy)
        .alone(forwarding::network_filters::pg_hba_conf_that_lacks_the_source_address_makes_auto_proxy)
        .run(forwarding::network_filters::move_resets_proxied_clients_if_the_switch_has_port_security)
        .run(forwarding::network_filters::client_that_was_cut_off_with_the_owner_follows_the_address)
        .finish();
}

#[test]
fn busy_udp() {
    Scenario::on(Site::start_auto(
        Topology::Layer2,
        &Setup::Plain,
        &Site::layout().patient(),
    ))
    .run(protocols::busy_udp::only_client_leaves_a_server_without_power)
    .run(protocols::busy_udp::idle_flows_give_way_at_the_limits)
    .finish();
}

#[test]
fn bgp_with_one_address() {
    Scenario::on(Site::start_auto(
        Topology::Ecmp,
        &Setup::Plain,
        &Site::layout().patient(),
    ))
    .alone(forwarding::network_filters::first_replies_are_never_lost)
    .alone(forwarding::network_filters::container_on_any_node_is_served)
    .finish();
}

#[test]
fn servers_leave() {
    use draining::gentle_drains::Path::{HandedOver, Nat, Proxy};
    Scenario::on(Site::start_with(
        Topology::Layer2,
        &Setup::Plain,
        &Site::layout().patient(),
    ))
    .together(6, draining::gentle_drains::rolling_restarts(&[Proxy, Nat, HandedOver]))
    .run(draining::gentle_drains::users_reconnect_to_their_desktops)
    .run(health::lost_udp_servers::server_without_power_is_ejected)
    .run(health::lost_udp_servers::stopped_collector_loses_all_its_senders)
    .run(health::lost_udp_servers::ntp_check_finds_an_unsynchronized_server)
    .run(draining::gentle_drains::idle_connections_of_a_lost_node_are_closed)
    .finish();
}

#[test]
fn switches_and_shared_hosts() {
    Scenario::on(Site::start(Topology::Layer2))
        .run(forwarding::cables::dry_run_counts_resets_when_probes_do_not_arrive)
        .run(forwarding::cables::addresses_stay_when_the_switch_suppresses_broadcast)
        .run(forwarding::cables::lost_records_are_reported_without_traffic)
        .run(install::shared_host::removed_filters_rules_and_routes_are_restored)
        .run(install::shared_host::reverse_path_filters_that_use_the_mark_drop_nothing)
        .run(install::shared_host::killed_node_resets_nothing_beside_a_tcx_program)
        .run(install::shared_host::foreign_tcx_program_is_overtaken)
        .run(install::shared_host::host_service_keeps_its_port_and_its_firewall)
        .run(install::shared_host::vpn_that_starts_later_captures_no_second_chance)
        .run(forwarding::cables::nat_replies_follow_the_routing_table)
        .finish();
}

#[test]
fn firewall_rules() {
    Scenario::on(Site::start_auto(Topology::Layer2, &Setup::unit(), &small_table()))
        .run(forwarding::firewalls::each_change_of_the_rules_applies_at_once)
        .run(forwarding::firewalls::rules_see_only_the_clients_own_packets)
        .run(forwarding::firewalls::fragmented_first_datagram_keeps_to_the_firewall)
        .run(forwarding::firewalls::listeners_without_a_proxy_keep_to_the_firewall)
        .run(forwarding::firewalls::firewall_that_drops_all_clients_is_named)
        .run(forwarding::firewalls::handovers_keep_to_the_firewall)
        .run(forwarding::quic::handover::blocked_address_gets_no_flow)
        .run(forwarding::firewalls::node_without_its_table_proxies_and_says_why)
        .run(forwarding::firewalls::clients_of_synproxy_are_served)
        .run(forwarding::firewalls::firewall_that_drops_output_to_loopback_makes_auto_proxy)
        .run(forwarding::firewalls::syn_cookies_keep_to_the_firewall)
        .run(forwarding::firewalls::restricted_service_is_forwarded_and_survives_its_node)
        .finish();
}

#[test]
fn nftables_iptables_and_ufw() {
    Scenario::on(Site::start_auto(Topology::Layer2, &Setup::unit(), &Site::layout()))
        .run(forwarding::firewalls::comparison::with_nftables)
        .run(forwarding::firewalls::comparison::with_iptables)
        .run(forwarding::firewalls::comparison::with_ufw)
        .finish();
}

#[test]
fn firewalld() {
    let layout = Layout {
        profile: Profile::of([Feature::Firewalld]),
        ..Site::layout()
    };
    Scenario::on(Site::start_auto(Topology::Layer2, &Setup::Plain, &layout))
        .run(forwarding::firewalls::comparison::with_firewalld)
        .run(forwarding::firewalls::preserved_client_address_keeps_to_the_firewall)
        .finish();
}

#[test]
fn source_pools_and_cables() {
    Scenario::on(Site::start_without_sources(
        Topology::Layer2,
        &Setup::Plain,
        &Site::layout(),
    ))
    // A node remembers which endpoints have answered its pings.
    .run(forwarding::cables::endpoints_that_filter_pings_are_probed_by_syn)
    .run(forwarding::cables::owner_that_reaches_no_endpoint_gives_up_the_address)
    .run(forwarding::cables::blocked_source_address_is_named_before_a_client_connects)
    .run(forwarding::cables::nat_connection_survives_the_loss_of_either_cable)
    .run(forwarding::cables::routed_neighbour_advertisement_claims_no_address)
    .run(forwarding::diagnosis::what_the_kernel_cannot_forward_is_explained)
    .run(forwarding::cables::broadcast_address_and_rp_filter_are_named)
    .finish();
}

#[test]
fn sandbox() {
    Scenario::on(Site::start_with(
        Topology::Layer2,
        &Setup::unit(),
        &Site::layout().keeping_flows(),
    ))
    .run(forwarding::handover::sessions::a_session_keeps_its_name_counters_limits_and_log_line)
    .run(forwarding::quic::handover::one_session_through_upgrade_and_power_cut)
    .run(forwarding::survival::connections_survive_sigkill_a_power_cut_and_upgrades)
    .run(floating::failover::a_killed_or_frozen_process_loses_its_addresses)
    .run(upgrades::floating::upgrades_move_no_floating_address)
    .run(install::host_problems::refused_program_is_reported_everywhere)
    .finish();
}

#[test]
fn floods() {
    Scenario::on(Site::start_with(Topology::Layer2, &Setup::Plain, &small_table()))
        .run(forwarding::floods::real_clients_connect_during_a_syn_flood_and_survive_their_node)
        .run(forwarding::local_endpoints::resets_cookies_and_refusals)
        .run(forwarding::diagnosis::a_flood_that_fills_the_flow_table_evicts_no_established_session)
        .finish();
}

#[test]
fn quic() {
    Scenario::on(Site::start_auto(
        Topology::Layer2,
        &Setup::Plain,
        &Site::layout().keeping_flows(),
    ))
    .run(forwarding::quic::downloads::http3_survives_rebinding_and_power_cut)
    .finish();
}

#[test]
fn quic_and_floods_with_ecmp_both_ways() {
    Scenario::on(Site::start_with(
        Topology::EcmpBothWays,
        &Setup::Plain,
        &small_table().keeping_flows(),
    ))
    .alone(forwarding::network_filters::first_replies_are_never_lost)
    .run(forwarding::quic::handover::ipv6_replies_may_pass_any_node)
    .together(
        2,
        draining::gentle_drains::rolling_restarts(&[draining::gentle_drains::Path::Nat]),
    )
    .run(forwarding::floods::cookies_work_when_replies_pass_other_nodes)
    .finish();
}

#[test]
fn rebalances_and_limits_with_ecmp() {
    Scenario::on(Site::start(Topology::Ecmp))
        .run(forwarding::rebalance::forwarded_connections_spread_through_a_leader_loss)
        .run(forwarding::rebalance::proxied_tls_connections_spread)
        .alone(|site: &Site| observability::truth::firewall_of_one_node_is_named(site, "TCP"))
        .alone(|site: &Site| observability::truth::firewall_of_one_node_is_named(site, "UDP"))
        .run(forwarding::combined::drained_node_is_upgraded_while_a_peer_port_is_blocked)
        .run(forwarding::cluster_limits::forwarded_limits_hold_with_ecmp_and_failover)
        .finish();
}

#[test]
fn ecmp_with_two_nics() {
    let layout = Layout {
        profile: Profile::of([Feature::Vpn, Feature::TwoNics]),
        ..Site::layout()
    };
    Scenario::on(Site::start_with(Topology::Ecmp, &Setup::Plain, &layout))
        .run(forwarding::combined::second_chances_avoid_a_node_without_its_client_link)
        .finish();
}

#[test]
fn edits() {
    Scenario::on(Site::start(Topology::Layer2))
        .run(configuration::wrong_edits::no_wrong_edit_is_silent)
        .run(configuration::wrong_edits::changes_of_nat_sources_warn)
        .finish();
}

fn small_table() -> Layout {
    Site::layout().with("forwarding.max_flows", "4096")
}

#[test]
fn affinity_with_ecmp() {
    Scenario::on(Site::start(Topology::Ecmp))
        .run(forwarding::agreement::parallel_first_sessions_end_on_one_endpoint)
        .run(forwarding::agreement::path_fault_of_one_node_moves_no_client)
        .run(forwarding::agreement::short_outage_moves_a_client_on_all_nodes_or_none)
        .run(forwarding::agreement::change_of_mode_moves_no_client_back)
        .run(forwarding::agreement::short_outage_of_a_primary_without_failback_moves_nobody)
        .run(forwarding::agreement::affinity_group_follows_a_move_on_all_nodes_and_both_data_paths)
        .run(forwarding::agreement::node_that_missed_a_drain_pulls_no_client_back)
        .run(forwarding::agreement::node_without_a_leader_withdraws_only_while_another_has_one)
        .finish();
}
