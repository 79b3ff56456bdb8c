// The filter of the Closed sessions page. Its keys are parameters of the page's URL.
import { asNetwork, valueOf, wordsOf } from "./session-filter";

export const TEXT_FILTERS = [
  { key: "address", label: "Client or source", field: "address", example: "192.0.2.7:45349" },
  { key: "client", label: "Client", field: "spec.client", example: "10.0.0.0/8" },
  { key: "source", label: "Source in the server’s log", field: "status.sourceAddress", example: "192.0.2.100:45349" },
  { key: "port", label: "Port", field: "spec.port", example: "5432" },
  { key: "gateway", label: "Gateway", field: "spec.listener.gateway", example: "shop/edge" },
  { key: "listener", label: "Listener", field: "spec.listener.name", example: "https" },
  { key: "route", label: "Route", field: "spec.route", example: "shop/web" },
  { key: "endpoint", label: "Last endpoint", field: "spec.endpoint", example: "10.0.0.11:5432" },
  { key: "failed", label: "Failed endpoint", field: "status.failedEndpoints", example: "10.0.0.11:5432" },
  { key: "node", label: "Node", field: "spec.node", example: "box-1" },
  { key: "reason", label: "Close reason", field: "status.closeReason", example: "connect_failed" },
  { key: "protocol", label: "Protocol", field: "spec.protocol", example: "TCP or UDP" },
] as const;

export const CLASSES = [
  { value: "", text: "all", term: "" },
  { value: "errors", text: "errors", term: "status.error=true" },
  { value: "connectFailed", text: "failed connects", term: "status.connectFailed=true" },
  { value: "denied", text: "denied", term: "status.outcome=Denied" },
  { value: "timeouts", text: "timeouts", term: "status.outcome=Timeout" },
  { value: "resets", text: "resets", term: "status.outcome=Reset" },
] as const;

export type ClosedFilter = { [Key in (typeof TEXT_FILTERS)[number]["key"] | "show"]?: string | undefined };

export function closedSelector(filter: ClosedFilter): string {
  const terms = TEXT_FILTERS.map(({ key, field }) => {
    const value = filter[key]?.trim();
    return value && `${field}=${valueOf(key, value).replace(/[\\,=]/g, "\\$&")}`;
  });
  return [...terms, CLASSES.find(({ value }) => value === filter.show)?.term].filter(Boolean).join(",");
}

/** The same search as a filter of the active sessions, as far as closed ones have its fields. */
export function closedFilterOf(text: string): ClosedFilter {
  const terms = wordsOf(text).map((word) =>
    asNetwork(word) ? [/^(\[.*\]|[\d.]*):\d+$/.test(word) ? "address" : "client", word] : word.split("="),
  );
  return Object.fromEntries(terms.filter(([name]) => TEXT_FILTERS.some(({ key }) => key === name))) as ClosedFilter;
}
