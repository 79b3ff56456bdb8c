//! Health checks of real servers on a shared cluster.
//!
//! Needs root, BIND, etcd, HAProxy, Mosquitto, nginx, Postfix, PostgreSQL, Redis and the tools: curl, openssl.

use guideway_chaos_tests::Cluster;
use guideway_chaos_tests::scenario::Scenario;

use crate::{health_checks, health_lost_servers, health_servers};

#[test]
fn health_checks() {
    Scenario::on(Cluster::start())
        .together(
            3,
            [
                Cluster::case(health_servers::protocol_checks_detect_frozen_servers),
                Cluster::case(health_servers::postgresql_logs_no_probe),
                Cluster::case(health_servers::udp_flow_leaves_a_frozen_server),
                Cluster::case(health_lost_servers::stopped_servers_fail_no_new_session),
                Cluster::case(health_lost_servers::writes_follow_the_postgres_primary),
                Cluster::case(health_lost_servers::health_checks_send_proxy_headers),
                Cluster::case(health_checks::protocols::https_and_grpc_checks),
                Cluster::case(health_checks::protocols::steps_find_the_redis_primary_with_a_password_from_a_secret),
                Cluster::case(health_checks::protocols::scripts_on_a_port_per_endpoint_and_a_new_replica),
                Cluster::case(health_checks::protocols::postfix_accepts_the_proxy_header_of_probes),
            ],
        )
        .finish();
}
