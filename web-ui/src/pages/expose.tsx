// A form that exposes a service without YAML, like `guideway expose`.
import { useMutation, useQuery } from "@tanstack/react-query";
import { type ReactNode, useEffect, useId, useState } from "react";
import { submitService } from "../api/changes";
import { ApiError, ask } from "../api/http";
import { path, resources } from "../api/resources";
import type { ExposedService } from "../api/types";
import { Card, Command, Fault, Loading, PageHead } from "../parts/basics";
import { ConfirmWithin } from "../parts/confirm-within";
import { Preview } from "../parts/preview";
import { reportWrite } from "../parts/report";
import { type Allowed, useAllowed } from "../state/effective-policy";
import { previewExpose } from "../state/expose";
import {
  ARGUMENTS,
  CHECKS,
  type ExposeForm,
  defaultAddressOf,
  emptyForm,
  exposeCommand,
  formOf,
  forwardingModesOf,
  routeKindOf,
  specOf,
} from "../state/expose-form";
import { useNamespace } from "../state/objects";
import { go, usePlace } from "../state/route";

const DEBOUNCE_MS = 500;

/** Whether the form shows a field. */
function isShown(form: ExposeForm, field: string): boolean {
  if (field === "hostnames" || field === "certificate") return form.protocol === "TLS";
  return field === "affinityGroup" ? form.affinity !== "" : field in form;
}

/** The field that the API has refused, and its rule, if the form can show them there. */
function invalidField(form: ExposeForm, error: unknown): { field: string; rule: string } | undefined {
  const causes = (error instanceof ApiError && error.status?.details?.causes) || [];
  const { field = "", message: rule = "" } = causes[0] ?? {};
  const name = /^(?:spec|metadata)\.(\w+)$/.exec(field)?.[1];
  return name && causes.length === 1 && isShown(form, name) ? { field: name, rule } : undefined;
}

const load = async (namespace: string, name: string, signal: AbortSignal) =>
  formOf((await ask<ExposedService>(path(resources.exposedService, name, namespace), { signal })).body);

/** With a namespace and a name after its path, it edits that service. */
export function ExposePage() {
  const [, namespace, name] = usePlace().parts;
  const edited = useQuery({
    queryKey: ["edited", namespace, name],
    enabled: name !== undefined,
    gcTime: 0,
    staleTime: Infinity,
    retry: false,
    queryFn: ({ signal }) => load(namespace ?? "", name ?? "", signal),
  });
  if (name === undefined) return <ServiceForm key="new" />;
  if (edited.data) return <ServiceForm key={`${namespace}/${name}`} edited={edited.data} />;
  return edited.error ? (
    <Fault error={edited.error} what="Failed to load the service." />
  ) : (
    <Loading what="the service" />
  );
}

function ServiceForm({ edited }: { edited?: ExposeForm }) {
  const chosenNamespace = useNamespace() ?? "default";
  const [form, setForm] = useState(edited ?? emptyForm(chosenNamespace));
  const [typed, setTyped] = useState(form);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  useEffect(() => {
    const timer = setTimeout(() => setTyped(form), DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [form]);
  const { name, namespace } = typed;
  const allowed = useAllowed(namespace);
  const isNamed = name !== "" && namespace !== "";
  const stored = useQuery({
    queryKey: ["exposed", namespace, name],
    enabled: isNamed,
    gcTime: 0,
    retry: false,
    queryFn: ({ signal }) => load(namespace, name, signal),
  });
  const existing = stored.data;
  // An empty field keeps the address of a service that exists.
  const addresses = typed.addresses.trim() === "" && !existing ? defaultAddressOf(allowed) : undefined;
  const settled = addresses ? { ...typed, addresses } : typed;
  const [chosen, setChosen] = useState(edited);
  const loaded = chosen?.name === name && chosen.namespace === namespace ? chosen : undefined;
  const id = ["expose", settled, loaded];
  const tried = useQuery({
    queryKey: id,
    enabled: isNamed && allowed !== undefined && !stored.isPending,
    gcTime: 0,
    retry: false,
    queryFn: ({ signal }) => previewExpose(settled, loaded, signal),
  });
  const invalid = invalidField(settled, tried.error);
  const write = useMutation({
    mutationFn: () => submitService(namespace, name, specOf(settled, loaded), { query: { confirmWithin } }),
    onSuccess: (result) => reportWrite(`${namespace}/${name} exposed`, result),
  });
  const change = (fields: Partial<ExposeForm>) => {
    setForm({ ...form, ...fields });
    if (write.isError) write.reset();
  };
  const ready = typed === form && tried.isSuccess && tried.data.all.some((one) => one.is !== "same");
  const command = exposeCommand(settled, loaded);
  return (
    <>
      <PageHead
        title={edited ? `Edit ${edited.namespace}/${edited.name}` : "Add a service"}
        lead={
          edited
            ? "Settings that the form does not show stay as they are."
            : "Creates a service in one change. To change one, enter its name and the settings that change."
        }
      />
      <div className="grid-2">
        <Card title="Service">
          <div className="stack">
            {existing && !loaded && (
              <div className="row said info">
                <span className="grow">This service exists. An empty field keeps its stored value.</span>
                <button
                  type="button"
                  className="button tiny"
                  onClick={() => [setChosen, change].forEach((set) => set(existing))}
                >
                  Load its settings
                </button>
              </div>
            )}
            <Fields form={form} allowed={allowed} invalid={invalid} change={change} />
          </div>
        </Card>
        <Card
          title="Dry run"
          actions={
            <button
              type="button"
              className="button primary"
              disabled={!ready || write.isPending}
              onClick={() =>
                write.mutate(undefined, {
                  onSuccess: ({ service: { spec } }) => go(["services", namespace, name, routeKindOf(spec)]),
                })
              }
            >
              {write.isPending ? "Applying…" : "Expose"}
            </button>
          }
        >
          <div className="stack">
            <ConfirmWithin value={confirmWithin} onChange={setConfirmWithin} />
            {(!isNamed || invalid) && <p className="quiet">The preview appears once the form is complete.</p>}
            <Fault error={invalid ? undefined : tried.error} what="Dry run failed." />
            {write.error?.message !== tried.error?.message && (
              <Fault error={write.error} what="Failed to expose the service." />
            )}
            {tried.isSuccess && <Preview attempt={tried.data} id={id} />}
            {tried.isFetching && <span className="quiet pulse">Validating…</span>}
            {isNamed && !invalid && command && <Command text={command} />}
          </div>
        </Card>
      </div>
    </>
  );
}

function addressDefault(allowed: Allowed): string {
  if (!allowed.needsAddress) return "Default: a free address of a pool with autoAssign, or else the nodes’ own.";
  const address = defaultAddressOf(allowed);
  return address ? `Default: ${address}.` : "Required.";
}

/** The end of a field's hint, with the values that the namespace's ExposurePolicy allows. */
function limitOf(
  { ports, hostnames, endpointAddresses, addresses, addressPools = [] }: Allowed,
  field: string,
): string {
  const limits: Record<string, string[] | undefined> = {
    ports,
    hostnames,
    endpoints: endpointAddresses,
    standby: endpointAddresses,
    addresses: addresses && [...addressPools, ...addresses],
  };
  const values = limits[field];
  return values ? ` This namespace may use ${values.join(", ") || "none"}.` : "";
}

interface Control {
  id: string;
  className: string;
  value: string;
  onChange: (event: { target: { value: string } }) => void;
}

function Fields({
  form,
  allowed = {},
  invalid,
  change,
}: {
  form: ExposeForm;
  allowed: Allowed | undefined;
  invalid: ReturnType<typeof invalidField>;
  change: (fields: Partial<ExposeForm>) => void;
}) {
  const prefix = useId();
  const field = (
    key: keyof ExposeForm,
    label: string,
    hint: string,
    render: (control: Control) => ReactNode = (control) => (
      <input {...control} autoCapitalize="none" spellCheck={false} />
    ),
  ) => {
    // The hint of an empty field says that it is required, unless that has a reason.
    const error = invalid?.field === key && invalid.rule !== "is required" ? invalid.rule : undefined;
    const id = `${prefix}-${key}`;
    const control = {
      id,
      className: error ? "input bad" : "input",
      value: form[key],
      "aria-invalid": Boolean(error),
      "aria-describedby": `${id}-hint`,
    };
    return (
      <div className="form-field">
        <label htmlFor={id}>{label}</label>
        {render({ ...control, onChange: (event) => change({ [key]: event.target.value }) })}
        <span id={`${id}-hint`} className={error ? "small invalid" : "small quiet"}>
          {error ?? hint + limitOf(allowed, key)}
        </span>
      </div>
    );
  };
  const select = (options: [value: string, text: string][]) => (control: Control) => (
    <select {...control}>
      {options.map(([value, text]) => (
        <option key={value} value={value}>
          {text}
        </option>
      ))}
    </select>
  );
  const yaml = (control: Control) => <textarea {...control} rows={2} autoCapitalize="none" spellCheck={false} />;
  return (
    <div className="stack">
      <div className="filters">
        {field("name", "Name", "Required. Names all the objects.")}
        {field("namespace", "Namespace", "Required. It must exist.")}
        {field(
          "protocol",
          "Protocol",
          "TLS services can share a port.",
          select([
            ["", "default (TCP)"],
            ["TCP", "TCP"],
            ["UDP", "UDP"],
            ["TLS", "TLS"],
          ]),
        )}
        {field(
          "ports",
          "Port",
          form.protocol === "TLS"
            ? "Required. One for TLS, and 80 for plain HTTP."
            : "Required. One, or several: 500, 4500.",
        )}
      </div>
      {form.protocol === "TLS" &&
        field("hostnames", "Server names", "Required. SNI hostnames, separated by spaces. * takes all others.")}
      {form.protocol === "TLS" &&
        field("certificate", "Certificate", "A Secret with which to terminate TLS. Default: pass TLS through.")}
      {field(
        "endpoints",
        "Endpoints",
        "Required. One HOST:PORT per line, by IP address or DNS name. A HOST alone gets the service’s ports, and NAME= before it names the server.",
        (control) => (
          <textarea {...control} rows={4} autoCapitalize="none" spellCheck={false} />
        ),
      )}
      {field("standby", "Standby", "Endpoints that take traffic only while no other answers.")}
      {field("addresses", "Addresses", `IP addresses or names of IPAddressPools. ${addressDefault(allowed)}`)}
      {field(
        "allow",
        "Allowed clients",
        "IP addresses or CIDRs, or “any”. Default: those that the nodes’ firewalls admit.",
      )}
      {field("deny", "Denied clients", "IP addresses or CIDRs. If a client is allowed too, the longer prefix decides.")}
      <div className="filters">
        {field(
          "check",
          "Health check",
          "Default: TCP, or passive for UDP.",
          select([["", "default"], ...CHECKS.map((type): [string, string] => [type, type])]),
        )}
        {ARGUMENTS[form.check] &&
          field("argument", ARGUMENTS[form.check] ?? "", "What the check asks for, such as /healthz or example.com.")}
        {field(
          "forwarding",
          "Forwarding",
          "NAT and DirectReturn forward in the kernel.",
          select(forwardingModesOf(allowed, form.forwarding)),
        )}
        {field(
          "affinity",
          "Affinity",
          "Keeps a client on one server across all ports, as IPsec and RADIUS need.",
          select([
            ["", "none"],
            ["ClientIP", "client address"],
          ]),
        )}
        {form.affinity &&
          field("affinityGroup", "Affinity group", "Extends it to the namespace’s services that name this group.")}
        {field(
          "idleTimeout",
          "Idle timeout",
          `Closes a session that has had no data for this long. Default: ${form.protocol === "UDP" ? "60s" : "1h"}.`,
        )}
        {field(
          "proxyProtocol",
          "PROXY protocol",
          "Tells the servers the client’s address.",
          select([
            ["", "none"],
            ["V1", "V1"],
            ["V2", "V2"],
          ]),
        )}
        {field(
          "redirectToHTTPS",
          "Redirect to HTTPS",
          "For port 80. Such a service has no endpoints.",
          select([
            ["", "no"],
            ["yes", "yes"],
          ]),
        )}
      </div>
      {field("clientPolicy", "Other client settings", "YAML, as in a ClientTrafficPolicy.", yaml)}
      {field(
        "backendPolicy",
        "Other backend settings",
        "YAML, as in a BackendTrafficPolicy: loadBalancer: {type: LeastConnections}",
        yaml,
      )}
      {field("backend", "Other server settings", "YAML, as in a Backend: standby: {mode: First}", yaml)}
    </div>
  );
}
