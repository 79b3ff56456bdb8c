# promtool test rules guideway-rules.test.yml
# Every alert is silent at 15 minutes, close to its threshold where it has one, and fires at 35 minutes.
rule_files:
  - guideway-rules.yml
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'guideway_cluster_voters{job="guideway",instance="a"}'
        values: 3x40
      - series: 'guideway_cluster_voters_reachable{job="guideway",instance="a"}'
        values: 2x19 1x20
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayQuorumLost, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayQuorumLost
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway}
            exp_annotations:
              summary: No node reaches a majority of the voters. Configuration and endpoint health are frozen.
              runbook_url: docs/runbook.md#guidewayquorumlost

  - interval: 1m
    input_series:
      - series: 'guideway_consensus_is_leader{job="guideway",instance="a"}'
        values: 1x19 0x20
      - series: 'up{job="guideway",instance="a"}'
        values: 1x40
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayNoLeader, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway}
            exp_annotations:
              summary: Every node is running, and none is the Raft leader.
              runbook_url: docs/runbook.md#guidewaynoleader

  - interval: 1m
    input_series:
      - series: 'up{job="guideway",instance="a"}'
        values: 1x19 0x20
      - series: 'up{job="guideway",instance="b"}'
        values: 1x40
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayNodeDown, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayNodeDown
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, instance: "a"}
            exp_annotations:
              summary: Prometheus cannot scrape node a.
              runbook_url: docs/runbook.md#guidewaynodedown

  - interval: 1m
    input_series:
      - series: 'guideway_cluster_node_live{job="guideway",instance="a",node="lb-2"}'
        values: 1x19 0x20
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayNodeNotLive, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayNodeNotLive
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, node: "lb-2"}
            exp_annotations:
              summary: The cluster does not consider node lb-2 live.
              runbook_url: docs/runbook.md#guidewaynodenotlive

  - interval: 1m
    input_series:
      - series: 'guideway_cluster_address_owners{job="guideway",instance="a",address="192.0.2.100",pool="public"}'
        values: 1x19 0x20
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayAddressWithoutOwner, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayAddressWithoutOwner
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, address: "192.0.2.100", pool: "public"}
            exp_annotations:
              summary: No node announces the floating address 192.0.2.100.
              runbook_url: docs/runbook.md#guidewayaddresswithoutowner

  - interval: 1m
    input_series:
      - series: 'guideway_cluster_address_hook_failures{job="guideway",instance="a",address="203.0.113.7",pool="rented"}'
        values: 0x9 1 0x9 1 2 0 1 2 3 0 1 2 3
    alert_rule_test:
      - {eval_time: 12m, alertname: GuidewayAddressHookFailing, exp_alerts: []}
      - eval_time: 27m
        alertname: GuidewayAddressHookFailing
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, address: "203.0.113.7", pool: "rented"}
            exp_annotations:
              summary: The hook of the floating address 203.0.113.7 keeps failing.
              runbook_url: docs/runbook.md#guidewayaddresshookfailing

  - interval: 1m
    input_series:
      - series: 'guideway_cluster_route_endpoints_up{job="guideway",instance="a",route="shop/db",protocol="tcp"}'
        values: 1x19 0x20
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayRouteWithoutEndpoints, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayRouteWithoutEndpoints
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, route: "shop/db", protocol: "tcp"}
            exp_annotations:
              summary: Route shop/db has no endpoint that is up.
              runbook_url: docs/runbook.md#guidewayroutewithoutendpoints

  - interval: 1m
    input_series:
      - series: 'guideway_cluster_writer{job="guideway",instance="a",backend="shop/db",endpoint="10.0.0.31:5432"}'
        values: 1x19 stale
      - series: 'guideway_cluster_writer{job="guideway",instance="a",backend="shop/db"}'
        values: _x20 0x20
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayNoWriter, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayNoWriter
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, backend: "shop/db"}
            exp_annotations:
              summary: Backend shop/db has no writer.
              runbook_url: docs/runbook.md#guidewaynowriter

  - interval: 1m
    input_series:
      - series: 'guideway_dataplane_sessions_closed_total{job="guideway",instance="a",route="shop/db",reason="client_fin"}'
        values: 0+100x40
      - series: 'guideway_dataplane_sessions_closed_total{job="guideway",instance="a",route="shop/db",reason="acl_denied"}'
        values: 0+100x40
      - series: 'guideway_dataplane_sessions_closed_total{job="guideway",instance="a",route="shop/db",reason="connect_failed"}'
        values: 0+1x19 50+50x20
      - series: 'guideway_dataplane_sessions_closed_total{job="guideway",instance="a",route="shop/quiet",reason="connect_failed"}'
        values: 0+1x40
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayHighErrorRate, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayHighErrorRate
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, route: "shop/db"}
            exp_annotations:
              summary: More than 5% of the sessions of route shop/db end with an error.
              runbook_url: docs/runbook.md#guidewayhigherrorrate

  - interval: 1m
    input_series:
      - series: 'process_open_fds{job="guideway",instance="a"}'
        values: 790x19 810x20
      - series: 'process_max_fds{job="guideway",instance="a"}'
        values: 1000x40
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayFileDescriptorsHigh, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayFileDescriptorsHigh
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, instance: "a"}
            exp_annotations:
              summary: Node a uses more than 80% of its file descriptors.
              runbook_url: docs/runbook.md#guidewayfiledescriptorshigh

  - interval: 1m
    input_series:
      - series: 'guideway_dataplane_local_ports_used{job="guideway",instance="a",route="shop/a",endpoint="10.0.0.1:80"}'
        values: 500x40
      - series: 'guideway_dataplane_local_ports_used{job="guideway",instance="a",route="shop/b",endpoint="10.0.0.1:80"}'
        values: 290x19 310x20
      - series: 'guideway_dataplane_flow_ports_capacity{job="guideway",instance="a",family="ipv4"}'
        values: 1000x40
      - series: 'guideway_dataplane_flow_ports_capacity{job="guideway",instance="a",family="ipv6"}'
        values: 1000x40
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayEphemeralPortsHigh, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayEphemeralPortsHigh
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, instance: "a", endpoint: "10.0.0.1:80"}
            exp_annotations:
              summary: Node a uses more than 80% of its ephemeral ports toward 10.0.0.1:80.
              runbook_url: docs/runbook.md#guidewayephemeralportshigh

  - interval: 1m
    input_series:
      - series: 'guideway_dataplane_connect_failures_total{job="guideway",instance="a",endpoint="10.0.0.1:80",cause="no_local_port"}'
        values: _x33 7x7
      - series: 'guideway_dataplane_connect_failures_total{job="guideway",instance="a",endpoint="10.0.0.2:80",cause="refused"}'
        values: 0+5x40
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayEphemeralPortsExhausted, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayEphemeralPortsExhausted
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, instance: "a", endpoint: "10.0.0.1:80"}
            exp_annotations:
              summary: Node a found no free ephemeral port toward 10.0.0.1:80.
              runbook_url: docs/runbook.md#guidewayephemeralportsexhausted

  - interval: 1m
    input_series:
      - series: 'guideway_forwarding_nat_ports_used_ratio{job="guideway",instance="a"}'
        values: 0.79x19 0.81x20
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayNATPortsHigh, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayNATPortsHigh
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, instance: "a"}
            exp_annotations:
              summary: Node a uses more than 80% of the NAT ports toward an endpoint.
              runbook_url: docs/runbook.md#guidewaynatportshigh

  - interval: 1m
    input_series:
      - series: 'guideway_forwarding_nat_ports_exhausted_total{job="guideway",instance="a"}'
        values: 0x19 1+1x20
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayNATPortsExhausted, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayNATPortsExhausted
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, instance: "a"}
            exp_annotations:
              summary: Node a dropped new connections because it had no free NAT port.
              runbook_url: docs/runbook.md#guidewaynatportsexhausted

  - interval: 1m
    input_series:
      - series: 'guideway_forwarding_flooded_listeners{job="guideway",instance="a"}'
        values: 0x9 1 0x8 1x20
    alert_rule_test:
      - {eval_time: 10m, alertname: GuidewayListenerFlooded, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayListenerFlooded
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, instance: "a"}
            exp_annotations:
              summary: A forwarded listener on node a is flooded with new flows.
              runbook_url: docs/runbook.md#guidewaylistenerflooded

  - interval: 1m
    input_series:
      - series: 'guideway_consensus_free_bytes{job="guideway",instance="a"}'
        values: 600000000x19 500000000x20
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayDiskSpaceLow, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayDiskSpaceLow
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, instance: "a"}
            exp_annotations:
              summary: Node a has less than 512 MiB free in its data directory.
              runbook_url: docs/runbook.md#guidewaydiskspacelow

  - interval: 1m
    input_series:
      - series: 'guideway_consensus_store_healthy{job="guideway",instance="a"}'
        values: 1x19 0x20
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayStoreFailed, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayStoreFailed
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, instance: "a"}
            exp_annotations:
              summary: The Raft store of node a has failed.
              runbook_url: docs/runbook.md#guidewaystorefailed

  - interval: 1m
    input_series:
      - series: 'guideway_cluster_certificate_expires_seconds{job="guideway",instance="a",secret="shop/tls"}'
        values: 1210800x40
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayCertificateExpiring, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, secret: "shop/tls"}
            exp_annotations:
              summary: The certificate in Secret shop/tls expires within 14 days, or has expired.
              runbook_url: docs/runbook.md#guidewaycertificateexpiring

  - interval: 1m
    input_series:
      - series: 'guideway_cluster_acme_certificate_renewable{job="guideway",instance="a",certificate="shop/db",secret="shop/db-tls"}'
        values: 1x2 0x40
      - series: 'guideway_cluster_acme_certificate_lifetime_left_ratio{job="guideway",instance="a",certificate="shop/db",secret="shop/db-tls"}'
        values: 0.3x19 0.1x20
      - series: 'guideway_cluster_certificate_expires_seconds{job="guideway",instance="a",secret="shop/db-tls"}'
        values: 86400x40
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayACMERenewalFailing, exp_alerts: []}
      - {eval_time: 15m, alertname: GuidewayACMECertificateExpiring, exp_alerts: []}
      - {eval_time: 35m, alertname: GuidewayCertificateExpiring, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayACMERenewalFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, certificate: "shop/db"}
            exp_annotations:
              summary: ACMECertificate shop/db cannot be ordered.
              runbook_url: docs/runbook.md#guidewayacmerenewalfailing
      - eval_time: 35m
        alertname: GuidewayACMECertificateExpiring
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, certificate: "shop/db"}
            exp_annotations:
              summary: ACMECertificate shop/db has less than an eighth of its lifetime left.
              runbook_url: docs/runbook.md#guidewayacmecertificateexpiring

  - interval: 1m
    input_series:
      - series: 'guideway_consensus_certificate_expires_seconds{job="guideway",instance="a"}'
        values: 606000x40
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayNodeCertificateExpiring, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayNodeCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, instance: "a"}
            exp_annotations:
              summary: The certificate of node a expires within 7 days.
              runbook_url: docs/runbook.md#guidewaynodecertificateexpiring

  - interval: 1m
    input_series:
      - series: 'guideway_forwarding_host_problem{job="guideway",instance="a",reason="ProgramNotLoaded"}'
        values: 0x19 1x20
    alert_rule_test:
      - {eval_time: 15m, alertname: GuidewayHostProblem, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayHostProblem
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, instance: "a", reason: ProgramNotLoaded}
            exp_annotations:
              summary: The host of node a impairs forwarding or failover (ProgramNotLoaded).
              runbook_url: docs/runbook.md#guidewayhostproblem

  - interval: 1m
    input_series:
      - series: 'guideway_cluster_problem{job="guideway",instance="a",scope="listener",name="shop/edge/db",reason="NotProgrammed",state="down"}'
        values: _x10 1x30
    alert_rule_test:
      - {eval_time: 10m, alertname: GuidewayListenerNotProgrammed, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayListenerNotProgrammed
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, name: shop/edge/db, reason: NotProgrammed}
            exp_annotations:
              summary: Listener shop/edge/db is not programmed.
              runbook_url: docs/runbook.md#guidewaylistenernotprogrammed

  - interval: 1m
    input_series:
      - series: 'guideway_cluster_problem{job="guideway",instance="a",scope="route",name="shop/db",reason="NotAttached",state="down"}'
        values: _x10 1x30
    alert_rule_test:
      - {eval_time: 10m, alertname: GuidewayRouteNotServing, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayRouteNotServing
        exp_alerts:
          - exp_labels: {severity: critical, job: guideway, name: shop/db, reason: NotAttached}
            exp_annotations:
              summary: Route shop/db serves no client (NotAttached).
              runbook_url: docs/runbook.md#guidewayroutenotserving

  - interval: 1m
    input_series:
      - series: 'guideway_cluster_problem{job="guideway",instance="a",scope="route",name="shop/db",reason="ClientsDenied",state="degraded"}'
        values: _x10 1x30
    alert_rule_test:
      - {eval_time: 10m, alertname: GuidewayRouteDegraded, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayRouteDegraded
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, name: shop/db, reason: ClientsDenied}
            exp_annotations:
              summary: Route shop/db fails some or all clients (ClientsDenied).
              runbook_url: docs/runbook.md#guidewayroutedegraded

  # A standby serves, so the route has no problem.
  - interval: 1m
    input_series:
      - series: 'guideway_cluster_problem{job="guideway",instance="a",scope="endpoint",name="shop/10.0.0.1:5432",reason="EndpointDown",state="degraded"}'
        values: _x10 1x30
      - series: 'guideway_cluster_problem{job="guideway",instance="a",scope="endpoint",name="shop/10.0.0.2:5432",reason="EndpointFull",state="degraded"}'
        values: _x10 1x30
      - series: 'guideway_cluster_problem{job="guideway",instance="a",scope="address",name="192.0.2.100",reason="NoStandby",state="degraded"}'
        values: _x10 1x30
    alert_rule_test:
      - {eval_time: 10m, alertname: GuidewayEndpointDown, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayEndpointDown
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, name: "shop/10.0.0.1:5432", reason: EndpointDown}
            exp_annotations:
              summary: Endpoint shop/10.0.0.1:5432 fails its health check.
              runbook_url: docs/runbook.md#guidewayendpointdown
      - {eval_time: 10m, alertname: GuidewayEndpointFull, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayEndpointFull
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, name: "shop/10.0.0.2:5432", reason: EndpointFull}
            exp_annotations:
              summary: Endpoint shop/10.0.0.2:5432 has reached its connection limit.
              runbook_url: docs/runbook.md#guidewayendpointfull
      - {eval_time: 10m, alertname: GuidewayObjectNeedsRepair, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayObjectNeedsRepair
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, scope: address, name: 192.0.2.100, reason: NoStandby}
            exp_annotations:
              summary: The address 192.0.2.100 needs repair (NoStandby).
              runbook_url: docs/runbook.md#guidewayobjectneedsrepair

  # Node a backs up every hour, b has stopped doing so, and c has never succeeded.
  - interval: 1m
    input_series:
      - series: 'guideway_node_backup_age_seconds{job="guideway",instance="a"}'
        values: 0+60x59 0+60x59 0+60x59
      - series: 'guideway_node_backup_age_seconds{job="guideway",instance="b"}'
        values: 0+60x179
      - series: 'guideway_node_backup_age_seconds{job="guideway",instance="c"}'
        values: Inf+0x179
      - series: 'guideway_node_backup_interval_seconds{job="guideway",instance="a"}'
        values: 3600x179
      - series: 'guideway_node_backup_interval_seconds{job="guideway",instance="b"}'
        values: 3600x179
      - series: 'guideway_node_backup_interval_seconds{job="guideway",instance="c"}'
        values: 3600x179
    alert_rule_test:
      - {eval_time: 5m, alertname: GuidewayBackupTooOld, exp_alerts: []}
      - eval_time: 115m
        alertname: GuidewayBackupTooOld
        exp_alerts:
          - &no-backup
            exp_labels: {severity: warning, job: guideway, instance: c}
            exp_annotations:
              summary: Node c has missed its scheduled backups.
              runbook_url: docs/runbook.md#guidewaybackuptooold
      - eval_time: 135m
        alertname: GuidewayBackupTooOld
        exp_alerts:
          - *no-backup
          - exp_labels: {severity: warning, job: guideway, instance: b}
            exp_annotations:
              summary: Node b has missed its scheduled backups.
              runbook_url: docs/runbook.md#guidewaybackuptooold

  - interval: 1m
    input_series:
      - series: 'guideway_node_syslog_messages_lost_total{job="guideway",instance="a",log="audit",reason="queue"}'
        values: 0x10 3x30
    alert_rule_test:
      - {eval_time: 10m, alertname: GuidewaySyslogMessagesLost, exp_alerts: []}
      - eval_time: 13m
        alertname: GuidewaySyslogMessagesLost
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, instance: a, log: audit}
            exp_annotations:
              summary: Node a dropped syslog messages of its audit log.
              runbook_url: docs/runbook.md#guidewaysyslogmessageslost
      - {eval_time: 30m, alertname: GuidewaySyslogMessagesLost, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: 'guideway_cluster_problem{job="guideway",instance="a",scope="namespace",name="shop",reason="FrontendRemoved",state="degraded"}'
        values: _x10 1x30
    alert_rule_test:
      - {eval_time: 10m, alertname: GuidewayChangeNeedsAttention, exp_alerts: []}
      - eval_time: 35m
        alertname: GuidewayChangeNeedsAttention
        exp_alerts:
          - exp_labels: {severity: warning, job: guideway, name: shop, reason: FrontendRemoved}
            exp_annotations:
              summary: A configuration change needs attention (FrontendRemoved).
              runbook_url: docs/runbook.md#guidewaychangeneedsattention
