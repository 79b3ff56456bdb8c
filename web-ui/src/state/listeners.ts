// Names listeners by the address that clients connect to.
import { type GatewayNode, type ListenerNode, socket } from "./topology";

export interface Frontend {
  gateway: GatewayNode;
  listener: ListenerNode;
}

export const frontendsOf = (gateways: GatewayNode[]): Frontend[] =>
  gateways.flatMap((gateway) => gateway.listeners.map((listener) => ({ gateway, listener })));

export const addressesOf = ({ gateway }: Frontend): string[] =>
  (gateway.gateway.status?.addresses ?? []).map(({ value }) => value);

export const socketsOf = (frontend: Frontend): string[] =>
  addressesOf(frontend).map((address) => socket(address, frontend.listener.port));

/** The first address, and the number of further ones. */
export function addressLabel(frontend: Frontend): string {
  const [first = `port ${frontend.listener.port}`, ...others] = socketsOf(frontend);
  return others.length > 0 ? `${first} +${others.length}` : first;
}

export const protocolLabel = ({ protocol, hostname }: ListenerNode): string =>
  `${protocol.replace("guideway.dev/", "")}${hostname ? ` ${hostname}` : ""}`;

/** Returns the label of a listener's `namespace/gateway/name`, or that key if its Gateway is gone or not visible. */
export function listenerLabels(gateways: GatewayNode[]): (key: string) => string {
  const frontends = frontendsOf(gateways);
  const labels = new Map(
    frontends.map((one) => [
      `${one.listener.owner}/${one.listener.name}`,
      `${addressLabel(one)} ${protocolLabel(one.listener)}`,
    ]),
  );
  return (key) => {
    // Nodes count the connections of a shared TLS port that match no listener under `*:PORT`.
    const port = /\/\*:(\d+)$/.exec(key)?.[1];
    if (!port) return labels.get(key) ?? key;
    const sharing = new Set(
      frontends
        .filter(
          ({ listener }) =>
            listener.protocol !== "TCP" && listener.protocol !== "UDP" && listener.port === Number(port),
        )
        .map(addressLabel),
    );
    return `${sharing.size === 1 ? [...sharing][0] : `port ${port}`}, unmatched SNI`;
  };
}
