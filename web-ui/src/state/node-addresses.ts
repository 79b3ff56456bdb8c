// The addresses in a node's row. Every node listens on every floating address, so `status.addresses` does not show ownership.
import type { FloatingAddress, Node } from "../api/types";
import { splitSocket } from "./topology";

/** Floating addresses that a row names; the others are counted. */
const MAX_NAMED = 2;

export function ownAddress({ status }: Node): string {
  return status?.dataAddress ?? (status?.peerAddress ? splitSocket(status.peerAddress).ip : "");
}

/** One line for each address that only this node announces. Those that several nodes announce by BGP are counted. */
export function announcedBy(node: string, addresses: FloatingAddress[]): string[] {
  const announced = addresses.filter(({ status }) => status?.nodes?.includes(node));
  const owned = announced
    .filter(({ status }) => status?.nodes?.length === 1)
    .map(({ metadata }) => metadata?.name ?? "");
  const lines = owned.slice(0, MAX_NAMED);
  if (owned.length > MAX_NAMED) lines.push(`and ${owned.length - MAX_NAMED} more`);
  if (announced.length > owned.length) lines.push(`${announced.length - owned.length} shared (ECMP)`);
  return lines;
}

/** The nodes that receive the packets for an address. Undefined if a role cannot see that, or something outside the cluster decides it. */
export function receiversOf(address: string, floating: FloatingAddress[], nodes: Node[]): string[] | undefined {
  const status = floating.find(({ metadata }) => metadata?.name === address)?.status;
  if (status) return status.announce === "None" ? undefined : (status.nodes ?? []);
  const owners = nodes.filter((node) => ownAddress(node) === address).map(({ metadata }) => metadata?.name ?? "");
  return owners.length > 0 ? owners : undefined;
}
