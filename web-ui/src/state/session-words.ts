// Labels for the API's session states, close reasons and endpoint choices.

/** By `status.choice.reason`. */
export const CHOICES: Record<string, { label: string; help: string }> = {
  table: { label: "hash", help: "The hash of the connection selected this endpoint" },
  leaving: { label: "fallback", help: "The hash’s endpoint takes no new sessions" },
  pin: { label: "pin", help: "The client is pinned to this endpoint" },
  affinity: { label: "affinity", help: "The client used this endpoint before" },
  grace: { label: "failover", help: "The endpoint that the failed node would have selected" },
  redispatch: { label: "retry", help: "The first choice was unreachable or full" },
  standby: { label: "standby", help: "No primary endpoint was available" },
  roundrobin: { label: "round robin", help: "It was this endpoint’s turn" },
  leastconnections: { label: "least conn.", help: "This endpoint had the fewest connections" },
  datagram: { label: "datagram", help: "Each datagram is balanced separately" },
  replica: { label: "other node", help: "Another node had the flow at this endpoint" },
  connectionid: { label: "QUIC ID", help: "The QUIC connection ID names this endpoint" },
};

const STATES: Record<string, string> = { Greeting: "handshake", HalfClosed: "half-closed" };

export const stateLabel = (state = ""): string => STATES[state] ?? state.toLowerCase();

/** The close reasons that docs/reference/access-log.md does not count as errors, and `closed` for an unknown reason. */
const NOT_ERRORS = new Set([
  ...[
    "closed",
    "client_fin",
    "backend_fin",
    "replies_done",
    "max_duration",
    "drained",
    "rebalanced",
    "redirected",
    "end_not_seen",
    "killed",
    "listener_closed",
    "node_shutdown",
    "idle_timeout",
    "client_rst",
  ],
  ...[
    "acl_denied",
    "banned",
    "client_port_conflict",
    "rate_limited",
    "connection_limit",
    "flow_limit",
    "proxy_untrusted",
    "no_client_certificate",
    "bad_client_certificate",
  ],
]);

export const isError = (closeReason: string): boolean => !NOT_ERRORS.has(closeReason);
