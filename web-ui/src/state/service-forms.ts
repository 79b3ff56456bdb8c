// The policy forms, as they read and write an ExposedService.
import type { ExposedService } from "../api/types";
import { mergePatch } from "./merge-patch";
import { FORMS, FORWARDING_MODE, type FormName, STANDBY_SETTINGS } from "./policy-forms";
import { aclPatch, authorizationOf } from "./service-acl";
import { SERVICE_HEALTH, healthPatch, withDefaultCheck } from "./service-health";
import { type Field, type Spec, below, list, set } from "./spec-fields";

export interface ServiceForm {
  fields: Field[];
  /** What the fields read and write. */
  settingsOf: (service: ExposedService) => Spec;
  /** The merge patch of `spec` for the changed settings; empty if they are the same. */
  patchOf: (service: ExposedService, changed: Spec) => Spec;
}

const specOf = (service: ExposedService): Spec => service.spec ?? {};

const ofSpec = (fields: Field[]): ServiceForm => ({
  fields,
  settingsOf: specOf,
  patchOf: (service, changed) => mergePatch(specOf(service), changed),
});

function entries(name: string, label: string): Field {
  return {
    label,
    hint: "One HOST:PORT per line. NAME= before it names the server.",
    multiline: true,
    read: (spec) => (spec[name] as string[] | undefined)?.join("\n") ?? "",
    write: (spec, text) => set(spec, name, text ? list(text) : undefined),
  };
}

const forwardingMode: Field = {
  ...FORWARDING_MODE,
  read: (spec) => (spec.forwarding as string | undefined) ?? "",
  write: (spec, mode) => set(spec, "forwarding", mode || undefined),
};

export const SERVICE_FORMS: Record<FormName, ServiceForm> = {
  health: {
    fields: SERVICE_HEALTH,
    settingsOf: withDefaultCheck,
    patchOf: (service, changed) => healthPatch(withDefaultCheck(service), changed),
  },
  limits: ofSpec(FORMS.limits.fields.map((field) => below("clientPolicy", field))),
  acl: {
    fields: FORMS.acl.fields,
    settingsOf: (service) => ({ authorization: authorizationOf(specOf(service)) }),
    patchOf: (service, changed) => aclPatch(specOf(service), changed.authorization as Spec | undefined),
  },
  forwarding: ofSpec([forwardingMode]),
  standby: ofSpec([
    entries("endpoints", "Primary endpoints"),
    entries("standby", "Standby endpoints"),
    ...STANDBY_SETTINGS.map((field) => below("backend", field)),
  ]),
};
