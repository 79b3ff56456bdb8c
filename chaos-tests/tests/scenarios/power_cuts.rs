//! Forwarded routes of every kind through a power cut, in each topology.
//!
//! Needs root, BIND, BIRD, gRPC, nginx, PostgreSQL and the tools: curl, ethtool, ip, nft, openssl.

use guideway_chaos_tests::lab::site::{Site, Topology};
use guideway_chaos_tests::lab::{Layout, Setup};
use guideway_chaos_tests::scenario::Scenario;

use crate::{forwarding, observability};

#[test]
fn layer_2_with_a_source_pool() {
    let mut scenario = Scenario::on(Site::start(Topology::Layer2));
    if forwarding::survival::is_soak() {
        scenario = scenario.run(observability::truth::moves::ended_direct_return_connection_leaves_the_list);
    }
    scenario
        .around(
            Site::lose_victim,
            &[
                &forwarding::local_endpoints::connections_survive_moves_and_a_power_cut,
                &forwarding::handover::without_handover_a_power_cut_loses_connections,
            ],
        )
        .run(forwarding::survival::connections_older_than_a_second_survive_packet_loss_between_nodes)
        .run(forwarding::survival::no_connection_is_lost_in_power_cuts)
        .finish();
}

#[test]
fn ecmp_with_a_source_pool() {
    let mut scenario = Scenario::on(Site::start(Topology::Ecmp));
    if forwarding::survival::is_soak() {
        scenario =
            scenario.run(forwarding::survival::connections_older_than_a_second_survive_packet_loss_between_nodes);
    }
    scenario
        .run(forwarding::survival::no_connection_is_lost_in_power_cuts)
        .around(
            Site::lose_victim,
            &[
                &forwarding::client_address::endpoints_see_clients_with_ecmp,
                &forwarding::lost_connections::silent_clients_of_a_lost_node_are_reset,
            ],
        )
        .finish();
}

#[test]
fn ecmp_both_ways() {
    Scenario::on(Site::start_with(
        Topology::EcmpBothWays,
        &Setup::Plain,
        &Site::layout().keeping_flows(),
    ))
    .around(
        Site::lose_victim,
        &[
            &forwarding::local_endpoints::connections_survive_moves_and_a_power_cut,
            &forwarding::handover::replies_may_pass_any_node,
            &forwarding::survival::replies_may_pass_any_node,
        ],
    )
    .finish();
}

#[test]
fn layer_2_with_one_address() {
    let scenario = Scenario::on(auto(Topology::Layer2)).around(
        Site::lose_victim,
        &[
            &forwarding::lost_connections::first_connections_of_a_service_survive,
            &forwarding::client_address::endpoints_see_clients_with_layer_2,
            &forwarding::local_endpoints::connections_survive_moves_and_a_power_cut,
            &forwarding::client_address::real_servers_see_clients,
            &forwarding::handover::a_preserved_client_address_is_handed_over,
            &forwarding::handover::applications_survive_a_power_cut,
            &forwarding::auto::one_address_survives_an_upgrade_and_a_power_cut,
            &forwarding::lost_connections::silent_clients_of_a_lost_node_are_reset,
        ],
    );
    soak(scenario).finish();
}

#[test]
fn ecmp_with_one_address() {
    let scenario = Scenario::on(auto(Topology::Ecmp)).around(
        Site::lose_victim,
        &[
            &forwarding::lost_connections::first_connections_of_a_service_survive,
            &forwarding::local_endpoints::connections_survive_moves_and_a_power_cut,
            &forwarding::handover::applications_survive_a_power_cut,
            &forwarding::auto::one_address_survives_an_upgrade_and_a_power_cut,
        ],
    );
    soak(scenario)
        .run(forwarding::local_endpoints::auto_proxies_a_published_port_on_every_node)
        .finish();
}

#[test]
fn layer_2_after_a_join() {
    Scenario::on(two_nodes(Topology::Layer2))
        .around(
            Site::join,
            &[&forwarding::survival::a_node_that_has_just_joined_outlives_both_others],
        )
        .finish();
}

#[test]
fn ecmp_after_a_join() {
    Scenario::on(two_nodes(Topology::Ecmp))
        .around(
            Site::join,
            &[
                &forwarding::survival::a_node_that_has_just_joined_outlives_both_others,
                &forwarding::second_chance::an_ecmp_rehash_resets_no_proxied_connection,
            ],
        )
        .finish();
}

#[test]
fn without_replication() {
    Scenario::on(Site::start_with(
        Topology::Layer2,
        &Setup::Mutant("replication-off"),
        &Site::layout(),
    ))
    .run(forwarding::survival::without_replication_a_power_cut_loses_connections)
    .finish();
}

fn auto(topology: Topology) -> Site {
    Site::start_auto(topology, &Setup::Plain, &Site::layout().keeping_flows())
}

fn two_nodes(topology: Topology) -> Site {
    let layout = Layout {
        members: 2,
        ..Site::layout()
    };
    Site::start_with(topology, &Setup::Plain, &layout)
}

/// `GUIDEWAY_SOAK` asks for 19 more power cuts.
fn soak(scenario: Scenario<Site>) -> Scenario<Site> {
    let cuts = if forwarding::survival::is_soak() { 19 } else { 0 };
    (0..cuts).fold(scenario, |scenario, _| {
        scenario.around(
            Site::lose_victim,
            &[
                &forwarding::handover::applications_survive_a_power_cut,
                &forwarding::auto::one_address_survives_an_upgrade_and_a_power_cut,
            ],
        )
    })
}
