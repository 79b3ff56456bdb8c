// An entry of a plain Backend's `spec.endpoints`, as one line of text.
import type { Backend } from "../api/types";
import { socket, splitSocket } from "./topology";

export type BackendEndpoint = Backend["spec"]["endpoints"][number];

export function addressOf({ ip, hostname, srv, port = 0 }: BackendEndpoint): string {
  return srv?.name ?? socket(ip ?? hostname ?? "", port);
}

/** Splits `[NAME=]HOST:PORT` into the fields of an entry, which the API validates. Undefined without a port. */
export function backendEndpoint(text: string): BackendEndpoint | undefined {
  // Without brackets, the end of an IPv6 address is no port.
  if (!/(^[^:]*|\]):\d+$/.test(text)) return undefined;
  const equals = text.indexOf("=");
  const { ip: host, port } = splitSocket(text.slice(equals + 1));
  const isAddress = host.includes(":") || /^[\d.]+$/.test(host);
  const entry = isAddress ? { ip: host, port, weight: 1 } : { hostname: host, port, weight: 1 };
  return equals < 0 ? entry : { ...entry, server: text.slice(0, equals) };
}
