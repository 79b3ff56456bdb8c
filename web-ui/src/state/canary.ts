// The weights of a route's backendRefs and of a canary, which is a server with a share of the weight.
import type { ListedEndpoint } from "./servers";
import type { AnyRoute } from "./topology";

export const refsOf = (route: AnyRoute) => route.spec?.rules?.[0]?.backendRefs ?? [];

export type BackendRef = ReturnType<typeof refsOf>[number];

const MAX_WEIGHT = 1_000_000;

/** The route's spec with other backendRefs in its first rule. */
export const withRefs = ({ spec }: AnyRoute, backendRefs: BackendRef[]): object => ({
  ...spec,
  rules: spec?.rules?.map((rule, index) => (index === 0 ? { ...rule, backendRefs } : rule)),
});

const divisor = (one: number, other: number): number => (other === 0 ? one : divisor(other, one % other));

/** The weights, by address, with which `canaries` share `percent`. The other primaries share the rest in their present proportions. */
export function canaryWeights(endpoints: ListedEndpoint[], canaries: string[], percent: number): Map<string, number> {
  const primaries = endpoints.filter(({ standby }) => !standby);
  const total = primaries.reduce((sum, { weight }) => sum + weight, 0);
  const exact = [
    ...primaries.map(({ weight }) => weight * (100 - percent) * canaries.length),
    ...canaries.map(() => Math.max(1, total) * percent),
  ];
  const unit = Math.max(exact.reduce(divisor), Math.max(...exact) / MAX_WEIGHT);
  const weights = exact.map((weight) => (weight === 0 ? 0 : Math.max(1, Math.round(weight / unit))));
  const addresses = [...primaries.map(({ address }) => address), ...canaries];
  return new Map(addresses.map((address, index) => [address, weights[index] ?? 1]));
}
