// Opens a policy form and selects its target.
import { useState } from "react";
import { resources } from "../api/resources";
import type { Thing } from "../api/types";
import { useEffectivePolicy } from "../state/effective-policy";
import { useNamespace, useObjects } from "../state/objects";
import { isPartOf, ownerOf } from "../state/owner";
import { FORMS, type FormName } from "../state/policy-forms";
import { type Configured, type Target, describe, editOf, edits, targetsOf } from "../state/policy-targets";
import { useMay } from "../state/rights";
import { type Service, useServices } from "../state/services";
import { Empty, Fault, Loading, Warnings } from "./basics";
import { Dialog } from "./dialog";
import { OpenedService } from "./opened-service";
import { PolicyEditor, ServicePolicyEditor } from "./policy-editor";
import { SettingsTable } from "./settings-in-force";

/** `within` is a Gateway or a route; without it, a form offers every target. It opens with the first that is `preferred`, or else the first. */
export function PolicyButtons({
  forms,
  within,
  preferred = () => true,
}: {
  forms: FormName[];
  within?: Thing;
  preferred?: (target: Target) => boolean;
}) {
  const [open, setOpen] = useState<FormName>();
  const chosen = useNamespace();
  const { name, namespace = chosen } = within?.metadata ?? {};
  const may = useMayEdit(namespace, within);
  return (
    <>
      {forms
        .filter((form) => may[form])
        .map((form) => (
          <button
            key={form}
            type="button"
            className={within ? "button tiny" : "button"}
            onClick={() => setOpen(form)}
            aria-label={within && `${FORMS[form].title} of ${namespace}/${name}`}
          >
            {FORMS[form].title}…
          </button>
        ))}
      {open && <PolicyDialog form={open} within={within} preferred={preferred} onClose={() => setOpen(undefined)} />}
    </>
  );
}

/** The forms that the user may save. */
function useMayEdit(namespace: string | undefined, within: Thing | undefined): Record<FormName, boolean | undefined> {
  const owner = within && ownerOf(within);
  const client = useMay("patch", resources.clientTrafficPolicy, namespace);
  const route = useMay("patch", resources.backendTrafficPolicy, namespace);
  const backend = useMay("patch", resources.backend, namespace);
  const service = useMay("patch", resources.exposedService, namespace, undefined, owner?.name);
  if (!owner) return { health: backend || route, limits: client, acl: client, forwarding: route, standby: backend };
  // Whoever may patch Backends may patch a service as far as its Backend changes. Any other permission is for the whole service.
  const whole = service && backend === false;
  return {
    health: service,
    limits: client || whole,
    acl: client || whole,
    forwarding: route || whole,
    standby: service,
  };
}

function PolicyDialog({
  form,
  within,
  preferred,
  onClose,
}: {
  form: FormName;
  within: Thing | undefined;
  preferred: (target: Target) => boolean;
  onClose: () => void;
}) {
  const policies = useObjects<Configured>(
    form === "acl" || form === "limits" ? resources.clientTrafficPolicy : resources.backendTrafficPolicy,
  );
  const lists = [
    policies,
    useObjects<Configured>(resources.gateway),
    useObjects<Configured>(resources.listenerSet),
    useObjects<Configured>(resources.tcpRoute),
    useObjects<Configured>(resources.udpRoute),
    useObjects<Configured>(resources.tlsRoute),
    useObjects<Configured>(resources.backend),
  ];
  const { services, isPending } = useServices();
  const [chosen, setChosen] = useState<string>();
  const all = lists.flatMap(({ items }) => items);
  const targets = targetsOf(form, all, within);
  const isLoading = isPending || lists.some(({ state }) => state === "loading");
  // Without the policies, the form could create one that conflicts with them.
  if (chosen === undefined && !isLoading && !policies.error && targets[0])
    setChosen(describe(targets.find(preferred) ?? targets[0]));
  const target = targets.find((one) => describe(one) === chosen);
  const isBackend = target?.kind === "Backend";
  const effective = useEffectivePolicy(isBackend ? undefined : target);
  const edit = target && (isBackend || effective.data) && editOf(form, target, all);
  if (!edit) {
    const error = lists.find((list) => list.error)?.error ?? effective.error ?? undefined;
    const close = (
      <button type="button" className="button" onClick={onClose}>
        Close
      </button>
    );
    return (
      <Dialog wide title={FORMS[form].title} onClose={onClose} footer={close}>
        <Fault error={error} what="Failed to load the configuration." />
        {!error &&
          (isLoading || effective.isLoading ? (
            <Loading what="the configuration" />
          ) : (
            <Empty title="No target">
              {form === "standby" && "Standby endpoints need a Backend; a Service has none."}
            </Empty>
          ))}
      </Dialog>
    );
  }
  const routes = (form === "acl" || form === "limits") && routesAt(services, target);
  const notes =
    routes && routes.length > 1
      ? [...edit.notes, `This applies to several services: ${routes.join(", ")}.`]
      : edit.notes;
  const written = "service" in edit ? all.filter((one) => isPartOf(one, edit.service)) : [edit.object];
  const own = written.map(({ kind, metadata }) =>
    describe({ kind, namespace: metadata?.namespace, name: metadata?.name }),
  );
  const others =
    effective.data?.settings?.filter(({ field = "", source = "" }) => edits(form, field) && !own.includes(source)) ??
    [];
  const selector = (
    <label className="row target">
      Applies to
      <select className="input" value={chosen} onChange={(event) => setChosen(event.target.value)}>
        {targets.map(describe).map((text) => (
          <option key={text}>{text}</option>
        ))}
      </select>
    </label>
  );
  const children = (
    <>
      <Warnings texts={notes} />
      {others.length > 0 && <SettingsTable settings={others} />}
    </>
  );
  const props = { form, selector, children, onClose };
  if (!("service" in edit)) return <PolicyEditor key={chosen} edit={edit} {...props} />;
  return (
    <OpenedService key={chosen} service={edit.service} title={FORMS[form].title} onClose={onClose}>
      {(service, onRebase) => <ServicePolicyEditor service={service} onRebase={onRebase} {...props} />}
    </OpenedService>
  );
}

/** The services behind a Gateway, or behind one of its listeners. */
function routesAt(services: Service[], { namespace, name, sectionName }: Target): string[] {
  const isAt = ({ frontends }: Service) =>
    frontends.some(
      ({ gateway, listener }) =>
        gateway.key === `${namespace}/${name}` && (!sectionName || listener.name === sectionName),
    );
  return [...new Set(services.filter(isAt).map((service) => service.name))];
}
