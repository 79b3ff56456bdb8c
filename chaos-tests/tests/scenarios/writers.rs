//! Backends with `singleWriter`, in each topology.
//!
//! Needs root, BIRD, etcd, MariaDB, Patroni, PostgreSQL, Redis and the tools: curl, ip, nft, tcpdump.

use guideway_chaos_tests::lab::site::{Site, Topology};
use guideway_chaos_tests::scenario::Scenario;

use crate::single_writer::{data_paths, patroni, recipes};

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
        .run(recipes::deposed_redis_master_gets_no_write)
        .run(recipes::galera_server_without_its_peers_is_replaced)
        .finish();
}

#[test]
fn ecmp() {
    Scenario::on(Site::start(Topology::Ecmp))
        .run(data_paths::node_that_is_cut_off_passes_nothing)
        .run(data_paths::frozen_node_passes_nothing)
        .run(patroni::switchover_refuses_nobody_and_no_fault_makes_two_writers)
        .finish();
}
