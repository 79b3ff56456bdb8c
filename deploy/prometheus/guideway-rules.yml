# Alerts for Guideway. Each links to its entry in docs/runbook.md. If you publish that page, put its URL in place of the path.
groups:
  - name: guideway
    rules:
      - alert: GuidewayQuorumLost
        expr: max by (job) (2 * guideway_cluster_voters_reachable - guideway_cluster_voters) <= 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No node reaches a majority of the voters. Configuration and endpoint health are frozen.
          runbook_url: docs/runbook.md#guidewayquorumlost

      - alert: GuidewayNoLeader
        expr: |
          max by (job) (guideway_consensus_is_leader) == 0
          and on (job) min by (job) (up) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Every node is running, and none is the Raft leader.
          runbook_url: docs/runbook.md#guidewaynoleader

      - alert: GuidewayNodeDown
        expr: up{job=~"guideway.*"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape node {{ $labels.instance }}.
          runbook_url: docs/runbook.md#guidewaynodedown

      - alert: GuidewayNodeNotLive
        expr: min by (job, node) (guideway_cluster_node_live) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The cluster does not consider node {{ $labels.node }} live.
          runbook_url: docs/runbook.md#guidewaynodenotlive

      - alert: GuidewayAddressWithoutOwner
        expr: max by (job, address, pool) (guideway_cluster_address_owners) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No node announces the floating address {{ $labels.address }}.
          runbook_url: docs/runbook.md#guidewayaddresswithoutowner

      - alert: GuidewayAddressHookFailing
        # The count restarts when another node takes over, so it may be 0 for a moment.
        expr: max by (job, address, pool) (max_over_time(guideway_cluster_address_hook_failures[2m])) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: The hook of the floating address {{ $labels.address }} keeps failing.
          runbook_url: docs/runbook.md#guidewayaddresshookfailing

      - alert: GuidewayRouteWithoutEndpoints
        expr: max by (job, route, protocol) (guideway_cluster_route_endpoints_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Route {{ $labels.route }} has no endpoint that is up.
          runbook_url: docs/runbook.md#guidewayroutewithoutendpoints

      - alert: GuidewayNoWriter
        expr: max by (job, backend) (guideway_cluster_writer) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Backend {{ $labels.backend }} has no writer.
          runbook_url: docs/runbook.md#guidewaynowriter

      - alert: GuidewayListenerNotProgrammed
        expr: max by (job, name, reason) (guideway_cluster_problem{scope="listener"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Listener {{ $labels.name }} is not programmed.
          runbook_url: docs/runbook.md#guidewaylistenernotprogrammed

      - alert: GuidewayRouteNotServing
        expr: max by (job, name, reason) (guideway_cluster_problem{scope="route",state="down",reason!~"NoEndpoints|EndpointsDown|NoWriter"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Route {{ $labels.name }} serves no client ({{ $labels.reason }}).
          runbook_url: docs/runbook.md#guidewayroutenotserving

      - alert: GuidewayRouteDegraded
        expr: max by (job, name, reason) (guideway_cluster_problem{scope="route",state="degraded",reason!="Flooded"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Route {{ $labels.name }} fails some or all clients ({{ $labels.reason }}).
          runbook_url: docs/runbook.md#guidewayroutedegraded

      - alert: GuidewayEndpointDown
        expr: max by (job, name, reason) (guideway_cluster_problem{scope="endpoint",reason="EndpointDown"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Endpoint {{ $labels.name }} fails its health check.
          runbook_url: docs/runbook.md#guidewayendpointdown

      - alert: GuidewayEndpointFull
        expr: max by (job, name, reason) (guideway_cluster_problem{scope="endpoint",reason="EndpointFull"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Endpoint {{ $labels.name }} has reached its connection limit.
          runbook_url: docs/runbook.md#guidewayendpointfull

      - alert: GuidewayObjectNeedsRepair
        expr: max by (job, scope, name, reason) (guideway_cluster_problem{scope=~"gateway|address|source|backend|node",reason!~"NodeLost|StoreFailed|DiskFull"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.scope }} {{ $labels.name }} needs repair ({{ $labels.reason }}).
          runbook_url: docs/runbook.md#guidewayobjectneedsrepair

      - alert: GuidewayChangeNeedsAttention
        expr: max by (job, name, reason) (guideway_cluster_problem{scope=~"namespace|cluster",reason!="ACMERenewalFailing"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A configuration change needs attention ({{ $labels.reason }}).
          runbook_url: docs/runbook.md#guidewaychangeneedsattention

      - alert: GuidewayHighErrorRate
        expr: |
          sum by (job, route) (rate(guideway_dataplane_sessions_closed_total{
            route!="",
            reason=~"backend_rst|connect_failed|no_endpoint|rejected_share|overload|handshake_failed|first_byte_timeout|endpoint_limit|ports_exhausted"
          }[5m]))
          / sum by (job, route) (rate(guideway_dataplane_sessions_closed_total[5m])) > 0.05
          and sum by (job, route) (rate(guideway_dataplane_sessions_closed_total[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: More than 5% of the sessions of route {{ $labels.route }} end with an error.
          runbook_url: docs/runbook.md#guidewayhigherrorrate

      - alert: GuidewayFileDescriptorsHigh
        expr: process_open_fds{job=~"guideway.*"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses more than 80% of its file descriptors.
          runbook_url: docs/runbook.md#guidewayfiledescriptorshigh

      - alert: GuidewayEphemeralPortsHigh
        expr: |
          sum by (job, instance, endpoint) (guideway_dataplane_local_ports_used)
          / on (job, instance) group_left max by (job, instance) (guideway_dataplane_flow_ports_capacity) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses more than 80% of its ephemeral ports toward {{ $labels.endpoint }}.
          runbook_url: docs/runbook.md#guidewayephemeralportshigh

      - alert: GuidewayEphemeralPortsExhausted
        expr: |
          sum by (job, instance, endpoint) (increase(guideway_dataplane_connect_failures_total{cause="no_local_port"}[5m])) > 0
          or sum by (job, instance, endpoint) (guideway_dataplane_connect_failures_total{cause="no_local_port"} unless guideway_dataplane_connect_failures_total{cause="no_local_port"} offset 5m) > 0
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} found no free ephemeral port toward {{ $labels.endpoint }}.
          runbook_url: docs/runbook.md#guidewayephemeralportsexhausted

      - alert: GuidewayNATPortsHigh
        expr: guideway_forwarding_nat_ports_used_ratio > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses more than 80% of the NAT ports toward an endpoint.
          runbook_url: docs/runbook.md#guidewaynatportshigh

      - alert: GuidewayNATPortsExhausted
        expr: increase(guideway_forwarding_nat_ports_exhausted_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} dropped new connections because it had no free NAT port.
          runbook_url: docs/runbook.md#guidewaynatportsexhausted

      - alert: GuidewayListenerFlooded
        expr: guideway_forwarding_flooded_listeners > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A forwarded listener on node {{ $labels.instance }} is flooded with new flows.
          runbook_url: docs/runbook.md#guidewaylistenerflooded

      - alert: GuidewayHostProblem
        expr: guideway_forwarding_host_problem == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The host of node {{ $labels.instance }} impairs forwarding or failover ({{ $labels.reason }}).
          runbook_url: docs/runbook.md#guidewayhostproblem

      - alert: GuidewayDiskSpaceLow
        expr: guideway_consensus_free_bytes < 512 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has less than 512 MiB free in its data directory.
          runbook_url: docs/runbook.md#guidewaydiskspacelow

      - alert: GuidewayBackupTooOld
        expr: guideway_node_backup_age_seconds > 2 * guideway_node_backup_interval_seconds
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has missed its scheduled backups.
          runbook_url: docs/runbook.md#guidewaybackuptooold

      - alert: GuidewaySyslogMessagesLost
        expr: sum by (job, instance, log) (increase(guideway_node_syslog_messages_lost_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} dropped syslog messages of its {{ $labels.log }} log.
          runbook_url: docs/runbook.md#guidewaysyslogmessageslost

      - alert: GuidewayStoreFailed
        expr: guideway_consensus_store_healthy == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The Raft store of node {{ $labels.instance }} has failed.
          runbook_url: docs/runbook.md#guidewaystorefailed

      - alert: GuidewayCertificateExpiring
        # A certificate from ACME may live for less than 14 days, and has alerts of its own.
        expr: >-
          min by (job, secret) (guideway_cluster_certificate_expires_seconds) - time() < 14 * 86400
          unless on (job, secret) guideway_cluster_acme_certificate_lifetime_left_ratio
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The certificate in Secret {{ $labels.secret }} expires within 14 days, or has expired.
          runbook_url: docs/runbook.md#guidewaycertificateexpiring

      - alert: GuidewayACMERenewalFailing
        expr: max by (job, certificate) (guideway_cluster_acme_certificate_renewable) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: ACMECertificate {{ $labels.certificate }} cannot be ordered.
          runbook_url: docs/runbook.md#guidewayacmerenewalfailing

      - alert: GuidewayACMECertificateExpiring
        expr: max by (job, certificate) (guideway_cluster_acme_certificate_lifetime_left_ratio) < 0.125
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: ACMECertificate {{ $labels.certificate }} has less than an eighth of its lifetime left.
          runbook_url: docs/runbook.md#guidewayacmecertificateexpiring

      - alert: GuidewayNodeCertificateExpiring
        expr: guideway_consensus_certificate_expires_seconds - time() < 7 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The certificate of node {{ $labels.instance }} expires within 7 days.
          runbook_url: docs/runbook.md#guidewaynodecertificateexpiring
