//! Floating addresses with proxied routes. The endpoints share a box with the clients.
//!
//! Needs root, BIRD, FRR, HAProxy, keepalived, kubectl, systemd and the tools: ethtool, ip, nft.

use guideway_chaos_tests::lab::{Lab, Layout, Setup};
use guideway_chaos_tests::scenario::Scenario;
use guideway_chaos_tests::unit;

use crate::{floating, import, upgrades};

#[test]
fn failover() {
    Scenario::on(Lab::start(&Setup::Plain))
        .run(floating::failover::addresses_survive_a_power_cut_of_the_leader_and_of_a_follower)
        .run(floating::failover::a_cut_or_one_way_link_leaves_one_owner)
        .run(floating::failover::an_owner_that_is_cut_from_raft_serves_until_it_hands_over)
        .run(floating::failover::blocked_heartbeats_are_reported_and_failover_still_works)
        .run(floating::failover::one_survivor_serves_everything_also_after_a_cold_start)
        .run(upgrades::floating::new_process_loads_its_program_before_the_store_is_closed)
        .run(upgrades::floating::old_process_keeps_the_addresses_until_the_new_one_sends_heartbeats)
        .run(upgrades::floating::upgrade_fails_if_the_new_process_sends_no_heartbeat)
        .finish();
}

#[test]
fn pools() {
    Scenario::on(Lab::start_with(&Setup::Plain, &Layout::default().patient()))
        .run(floating::addresses::bad_pools_are_refused_and_the_working_address_stays)
        .run(floating::addresses::an_address_that_is_taken_or_fits_no_interface_is_named)
        .run(floating::load_balancer_service::load_balancer_service_fields_take_effect)
        .run(import::keepalived::cut_over_from_haproxy_with_keepalived)
        .run(floating::placement::addresses_spread_again_after_a_rolling_reboot)
        .run(floating::addresses::the_api_is_reached_at_a_floating_address_through_a_power_cut)
        .run(upgrades::planned_work::watch_continues_or_ends_when_the_api_address_moves)
        .finish();
}

#[test]
fn bgp() {
    Scenario::on(Lab::start(&Setup::Plain))
        .run(floating::bgp::bird_announces_the_nodes_that_can_serve)
        .run(floating::bgp::frr_announces_the_nodes_that_can_serve)
        .finish();
}

#[test]
fn without_cap_bpf() {
    let capabilities = unit::setting("AmbientCapabilities").join(" ").replace("CAP_BPF", "");
    Scenario::on(Lab::start(&Setup::Sandboxed(capabilities)))
        .run(floating::failover::without_cap_bpf_a_drain_or_stop_moves_addresses_first_and_resets_connections)
        .finish();
}

#[test]
fn without_network_capabilities() {
    let layout = Layout {
        members: 1,
        ..Layout::default()
    };
    Scenario::on(Lab::start_with(
        &Setup::Sandboxed("CAP_NET_BIND_SERVICE".to_owned()),
        &layout,
    ))
    .run(floating::addresses::missing_capabilities_are_named)
    .finish();
}

#[test]
fn clean_stop() {
    let layout = Layout {
        members: 1,
        ..Layout::default()
    };
    upgrades::planned_work::stopped_node_leaves_its_host_as_it_found_it(&mut Lab::start_with(&Setup::Plain, &layout));
}
