// The filter of the Closed sessions page. Its keys are parameters of the page's URL.
import { asNetwork, valueOf, withField, wordsOf } from "./session-filter";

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

export const TIME_FILTERS = [
  { key: "since", label: "Ended since", example: "10m or 14:30" },
  { key: "until", label: "Ended until", example: "2m or 14:32:10" },
] as const;

export const CLASSES = [
  { value: "", text: "all", term: "" },
  { value: "errors", text: "errors", term: "status.error=true" },
  { value: "connectFailed", text: "failed connects", term: "status.connectFailed=true" },
  { value: "denied", text: "denied", term: "status.outcome=Denied" },
  { value: "timeouts", text: "timeouts", term: "status.outcome=Timeout" },
  { value: "resets", text: "resets", term: "status.outcome=Reset" },
] as const;

export type ClosedFilter = {
  [Key in (typeof TEXT_FILTERS)[number]["key"] | "show" | "since" | "until"]?: string | undefined;
};

export function closedSelector(filter: ClosedFilter): string {
  const terms = TEXT_FILTERS.map(({ key, field }) => {
    const value = filter[key]?.trim();
    return value && `${field}=${valueOf(key, value).replace(/[\\,=]/g, "\\$&")}`;
  });
  return [...terms, CLASSES.find(({ value }) => value === filter.show)?.term].filter(Boolean).join(",");
}

/** A time as the API takes it. A time of day, with or without a date, is in the browser's zone, as the table shows it. */
export function timeOf(text = "", now = new Date()): string | undefined {
  const [, day, hours = "", rest] = /^(?:(.+?),? )?(\d{1,2})(:\d\d(?::\d\d)?)(?: \S+)?$/.exec(text.trim()) ?? [];
  const time = new Date(`${day ?? now.toDateString()} ${hours}${rest}`);
  if (!rest || Number.isNaN(time.getTime())) return text.replaceAll(" ", "").replace("min", "m") || undefined;
  if (!day && time > now) time.setDate(time.getDate() - 1);
  return time.toISOString().replace(".000", "");
}

/** The same search as a filter of the active sessions, as far as closed ones have its fields. */
export function closedFilterOf(text: string): ClosedFilter {
  const terms = wordsOf(text).map((word) =>
    asNetwork(word)
      ? [/^(\[.*\]|[\d.]*):\d+$/.test(word) ? "address" : "client", word]
      : withField(word).split(/=(.*)/, 2),
  );
  return Object.fromEntries(terms.filter(([name]) => TEXT_FILTERS.some(({ key }) => key === name))) as ClosedFilter;
}
