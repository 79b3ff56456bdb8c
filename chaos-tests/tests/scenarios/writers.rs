//! Backends with `singleWriter`, in each topology.
//!
//! Needs root, BIRD, etcd, MariaDB, Patroni, PostgreSQL, Redis and the tools: curl, ip, nft, tcpdump.

use guideway_chaos_tests::lab::profile::{Feature, Profile};
use guideway_chaos_tests::lab::site::{Site, Topology};
use guideway_chaos_tests::lab::{Layout, Setup};
use guideway_chaos_tests::scenario::Scenario;

use crate::routing::single_writer::{data_paths, edits, outages, patroni, recipes};

#[test]
fn switchover_and_partition() {
    Scenario::on(Site::start(Topology::Layer2))
        .run(data_paths::switchover_holds_new_connections)
        .run(data_paths::node_that_is_cut_off_passes_nothing)
        .finish();
}

#[test]
fn layer_2() {
    Scenario::on(Site::start(Topology::Layer2))
        .run(data_paths::absent_writer_is_reported_and_refuses_after_the_hold)
        .run(data_paths::frozen_node_passes_nothing)
        .run(data_paths::upgrades_and_the_loss_of_the_leader_close_no_connection)
        .run(edits::renamed_objects_keep_their_connections_fenced)
        .run(edits::second_route_with_its_own_check_closes_no_connection)
        .run(recipes::deposed_redis_master_gets_no_write)
        .run(recipes::galera_server_without_its_peers_is_replaced)
        .finish();
}

#[test]
fn two_nodes_and_a_witness() {
    let layout = Layout {
        profile: Profile::of([Feature::Witness]),
        ..Site::layout()
    };
    Scenario::on(Site::start_with(Topology::Layer2, &Setup::Hardware, &layout))
        .run(crate::observability::problems::node_behind_a_blocked_peer_port_is_not_called_lost)
        .run(outages::leader_serves_while_the_nodes_are_cut_apart)
        .run(outages::clients_return_from_a_node_that_claimed_the_address_and_gave_it_up)
        .run(outages::node_that_reaches_no_endpoint_does_not_veto_a_failover)
        .run(outages::full_disk_moves_the_address)
        .finish();
}

#[test]
fn ecmp() {
    Scenario::on(Site::start_with(Topology::Ecmp, &Setup::Hardware, &Site::layout()))
        .run(outages::full_disk_moves_the_address)
        .run(data_paths::node_that_is_cut_off_passes_nothing)
        .run(data_paths::frozen_node_passes_nothing)
        .run(patroni::switchover_refuses_nobody_and_no_fault_makes_two_writers)
        .finish();
}
