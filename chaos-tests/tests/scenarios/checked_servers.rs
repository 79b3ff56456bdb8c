//! Health checks of real servers on a shared cluster.
//!
//! Needs root, BIND, etcd, HAProxy, Mosquitto, nginx, Postfix, PostgreSQL, Redis and the tools: curl, openssl.

use guideway_chaos_tests::Cluster;
use guideway_chaos_tests::scenario::Scenario;

use crate::health;

#[test]
fn health_checks() {
    Scenario::on(Cluster::start())
        .together(
            3,
            [
                Cluster::case(health::frozen_servers::protocol_checks_detect_frozen_servers),
                Cluster::case(health::frozen_servers::postgresql_logs_no_probe),
                Cluster::case(health::frozen_servers::udp_flow_leaves_a_frozen_server),
                Cluster::case(health::lost_servers::stopped_servers_fail_no_new_session),
                Cluster::case(health::lost_servers::writes_follow_the_postgres_primary),
                Cluster::case(health::lost_servers::health_checks_send_proxy_headers),
                Cluster::case(health::checks::protocols::https_and_grpc_checks),
                Cluster::case(health::checks::protocols::steps_find_the_redis_primary_with_a_password_from_a_secret),
                Cluster::case(health::checks::protocols::scripts_on_a_port_per_endpoint_and_a_new_replica),
                Cluster::case(health::checks::protocols::postfix_accepts_the_proxy_header_of_probes),
            ],
        )
        .finish();
}
