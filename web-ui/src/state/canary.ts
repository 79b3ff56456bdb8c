// The servers of a Backend as the dialogs change them. A canary is a server with a share of the weight.
import type { Backend } from "../api/types";
import { EXPOSE_LABEL, endpoint } from "./expose-form";
import { type AnyRoute, socket } from "./topology";

export const refsOf = (route: AnyRoute) => route.spec?.rules?.[0]?.backendRefs ?? [];

export type BackendRef = ReturnType<typeof refsOf>[number];
export type Endpoint = Backend["spec"]["endpoints"][number];

const MAX_WEIGHT = 1_000_000;

/** The route's spec with other backendRefs in its first rule. */
export const withRefs = ({ spec }: AnyRoute, backendRefs: BackendRef[]): object => ({
  ...spec,
  rules: spec?.rules?.map((rule, index) => (index === 0 ? { ...rule, backendRefs } : rule)),
});

/** The ports that every server has, if each port of a service leads to the same port of its servers; otherwise none. */
export function sharedPorts(backend: Backend, ref: BackendRef): number[] {
  if (ref.port === undefined || !backend.metadata.labels?.[EXPOSE_LABEL]) return [];
  return [...new Set(backend.spec.endpoints.flatMap(({ port }) => port ?? []))];
}

/** The endpoints of a typed server: `HOST:PORT`, or with shared ports `HOST`. Undefined if the text is neither. */
export function endpointsOf(text: string, ports: number[]): Endpoint[] | undefined {
  const texts = ports.length > 0 ? ports.map((port) => `${text}:${port}`) : [text];
  const endpoints = texts.map(endpoint);
  return endpoints.every(Boolean) ? (endpoints as Endpoint[]) : undefined;
}

/** An endpoint's address, without the port if every server has the same ones. */
export function addressOf({ ip, hostname, srv, port = 0 }: Endpoint, ports: number[]): string {
  const host = ip ?? hostname ?? "";
  return srv?.name ?? (ports.length > 0 ? host : socket(host, port));
}

const divisor = (one: number, other: number): number => (other === 0 ? one : divisor(other, one % other));

/** Adds endpoints that share `percent` of the weight. The others share the rest in their present proportions. */
export function withCanary(endpoints: Endpoint[], canaries: Endpoint[], percent: number): Endpoint[] {
  const primaries = endpoints.filter(({ backup }) => !backup);
  const total = primaries.reduce((sum, { weight = 1 }) => sum + weight, 0);
  const exact = [
    ...primaries.map(({ weight = 1 }) => weight * (100 - percent) * canaries.length),
    ...canaries.map(() => Math.max(1, total) * percent),
  ];
  const unit = Math.max(exact.reduce(divisor), Math.max(...exact) / MAX_WEIGHT);
  const weights = exact.map((weight) => (weight === 0 ? 0 : Math.max(1, Math.round(weight / unit))));
  const weighted = [...primaries, ...canaries].map((one, index) => ({ ...one, weight: weights[index] ?? 1 }));
  return [...weighted, ...endpoints.filter(({ backup }) => backup)];
}
