//! Real servers and their clients on a shared cluster.
//!
//! Needs BIND, HAProxy, Mosquitto, nginx, PostgreSQL, Redis and the tools: openssl.

use guideway_chaos_tests::Cluster;
use guideway_chaos_tests::scenario::Scenario;

use crate::{draining, protocols, tls};

#[test]
fn protocols() {
    Scenario::on(Cluster::start())
        // It counts all finished rebalances.
        .together(
            1,
            [Cluster::case(draining::rebalance::mqtt_clients_spread_with_few_closes)],
        )
        .together(
            3,
            [
                Cluster::case(draining::rollout::drain_keeps_transactions_until_its_deadline),
                Cluster::case(protocols::dns::dns_by_udp_and_tcp_on_one_port),
                Cluster::case(protocols::servers::real_servers_with_their_own_clients),
                Cluster::case(protocols::proxy_protocol::client_address_survives_two_proxies),
                Cluster::case(tls::postgres_sni::passthrough_routes_by_name_after_the_ssl_request),
                Cluster::case(tls::postgres_sni::termination_sends_plaintext_or_a_new_ssl_request),
                Cluster::case(draining::rebalance::errors_affinity_and_cancellation_stop_it),
                Cluster::case(draining::rebalance::it_waits_for_slow_start),
                Cluster::case(draining::rebalance::least_connections_and_round_robin_are_steered),
            ],
        )
        .finish();
}
