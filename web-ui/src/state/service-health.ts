// The Health check form of a service. It writes `check` and `checkInterval`, and refines them in `backend` or `backendPolicy`.
import type { ExposedService } from "../api/types";
import { splitCheck } from "./expose-form";
import { CHECK_TYPES } from "./field-table";
import { mergePatch, withRemovals } from "./merge-patch";
import { ACTIVE, HEALTH, OVER_TLS, probeOf } from "./policy-forms";
import { type Field, type Spec, below, get, set } from "./spec-fields";

/** The fields of a service that can refine its check. */
const REFINING = ["backend", "backendPolicy"];

/** Where a new setting goes. `backend` needs only the permission for a Backend. */
const usualPlace = (spec: Spec): string => (get(spec, "backendPolicy.healthCheck") ? "backendPolicy" : "backend");

const refinedProbeOf = (spec: Spec): string | undefined =>
  REFINING.filter((place) => get(spec, `${place}.${ACTIVE}.type`)).map((place) => probeOf(spec[place] as Spec))[0];

function serviceProbeOf(spec: Spec): string {
  const { type } = splitCheck(spec.check as string | undefined);
  if (type === "passive" || type === "none") return "";
  if (type === "HTTP" && REFINING.some((place) => get(spec, `${place}.${ACTIVE}.tls`))) return "HTTPS";
  return type || (refinedProbeOf(spec) ?? "");
}

/** A setting without a field of its own, which is changed where it is written. */
function refining(field: Field): Field {
  const placesOf = (spec: Spec) => REFINING.filter((place) => below(place, field).read(spec) !== "");
  return {
    ...field,
    read: (spec) => below(placesOf(spec)[0] ?? "backend", field).read(spec),
    write(spec, text, original) {
      const places = placesOf(spec);
      if (places.length === 0) places.push(usualPlace(spec));
      for (const place of places) below(place, field).write(spec, text, original);
    },
  };
}

const refinedPassive = refining(HEALTH.passive);

const passive: Field = {
  ...HEALTH.passive,
  read: (spec) => (splitCheck(spec.check as string | undefined).type === "passive" ? "on" : refinedPassive.read(spec)),
  write(spec, text, original) {
    if (serviceProbeOf(spec)) return refinedPassive.write(spec, text, original);
    refinedPassive.write(spec, "", original);
    spec.check = text ? "passive" : "none";
  },
};

const probe: Field = {
  ...HEALTH.probe,
  read: serviceProbeOf,
  write(spec, chosen) {
    if (!chosen) {
      for (const place of REFINING) set(spec, `${place}.${ACTIVE}`, undefined);
      set(spec, "checkInterval", undefined);
      spec.check = refinedPassive.read(spec) ? "passive" : "none";
      return;
    }
    const kept = settingsInCommon(serviceProbeOf(spec), chosen);
    const names = ["type", "secretRef", "role", ...CHECK_TYPES.map((type) => type.toLowerCase())];
    for (const name of names.filter((one) => !kept.includes(one)))
      for (const place of REFINING) set(spec, `${place}.${ACTIVE}.${name}`, undefined);
    // `check` has no name for a UDP probe, which needs a request.
    set(spec, "check", chosen === "UDP" ? undefined : chosen.toLowerCase());
    if (chosen === "UDP") set(spec, `${usualPlace(spec)}.${ACTIVE}.type`, chosen);
  },
};

/** The settings of one type of probe that stay with another. */
function settingsInCommon(before: string, after: string): string[] {
  const kept = [];
  if (before.startsWith("HTTP") && after.startsWith("HTTP")) kept.push("http");
  if (after === "HTTPS" || after === "TLS" || (OVER_TLS.includes(before) && OVER_TLS.includes(after))) kept.push("tls");
  return kept;
}

const refinedTls = refining({ ...HEALTH.overTls, read: (part) => (get(part, `${ACTIVE}.tls`) ? "yes" : "") });

const overTls: Field = {
  ...refinedTls,
  read: (spec) => (OVER_TLS.includes(serviceProbeOf(spec)) ? refinedTls.read(spec) : ""),
};

/** The setting that follows the colon in a `check` of these types. */
function argument(field: Field, types: string[]): Field {
  const refined = refining(field);
  return {
    ...field,
    read(spec) {
      const check = splitCheck(spec.check as string | undefined);
      return (types.includes(check.type) && check.argument) || refined.read(spec);
    },
    write(spec, text, original) {
      if (typeof spec.check !== "string") return refined.write(spec, text, original);
      refined.write(spec, "", original);
      const [type] = spec.check.split(":");
      spec.check = text ? `${type}:${text}` : type;
    },
  };
}

const refinedInterval = refining(HEALTH.interval);

const interval: Field = {
  ...HEALTH.interval,
  read: (spec) => (spec.checkInterval as string | undefined) ?? refinedInterval.read(spec),
  write(spec, text, original) {
    refinedInterval.write(spec, "", original);
    set(spec, "checkInterval", text || undefined);
  },
};

export const SERVICE_HEALTH: Field[] = [
  probe,
  overTls,
  argument(HEALTH.path, ["HTTP", "HTTPS"]),
  argument(HEALTH.zone, ["DNS"]),
  refining({ ...HEALTH.serverName, hint: "Sent as SNI. Default: the first of the service’s server names." }),
  refining(HEALTH.request),
  refining(HEALTH.response),
  interval,
  refining(HEALTH.timeout),
  refining(HEALTH.unhealthyThreshold),
  refining(HEALTH.healthyThreshold),
  refining(HEALTH.port),
  passive,
];

/** The `spec` of a service, with the API's default if it names no check. */
export function withDefaultCheck({ spec = {}, status }: ExposedService): Spec {
  if (spec.check || refinedProbeOf(spec)) return spec;
  return { ...spec, check: status?.check };
}

/** With another `check`, the API drops the settings of the earlier probe. So the patch repeats those that stay. */
export function healthPatch(before: Spec, after: Spec): Spec {
  const patch = mergePatch(before, after);
  if (!("check" in patch)) return patch;
  if (after.checkInterval) patch.checkInterval = after.checkInterval;
  for (const path of REFINING.map((place) => `${place}.${ACTIVE}`)) {
    const kept = get(after, path) as Spec | undefined;
    if (kept) set(patch, path, withRemovals(kept, get(before, path)));
  }
  return patch;
}
