// A form that exposes a service without YAML, like `guideway expose`.
import { useMutation, useQuery, useQueryClient } from "@tanstack/react-query";
import { type ReactNode, useEffect, useId, useState } from "react";
import { ApiError } from "../api/http";
import { resources } from "../api/resources";
import type { ExposedService } from "../api/types";
import { Card, Command, Fault, Loading, PageHead } from "../parts/basics";
import { ConfirmWithin } from "../parts/confirm-within";
import { OutdatedNotice } from "../parts/outdated";
import { Preview } from "../parts/preview";
import { reportWrite } from "../parts/report";
import { type Allowed, useAllowed } from "../state/effective-policy";
import {
  ARGUMENTS,
  CHECKS,
  type ExposeForm,
  defaultAddressOf,
  emptyForm,
  exposeCommand,
  formOf,
  forwardingModesOf,
  hasAclRules,
  rebasedForm,
  specOf,
} from "../state/expose-form";
import { useNamespace } from "../state/objects";
import { go, usePlace } from "../state/route";
import { Outdated, loadService, previewService, writeService } from "../state/service-edit";

const DEBOUNCE_MS = 500;

const ACL_RULES_HINT =
  "This service’s ACL has rules. Change them with ACL on its page, or under Other client settings.";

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

/** With a namespace and a name after its path, it edits that service. */
export function ExposePage() {
  const [, namespace, name] = usePlace().parts;
  const edited = useQuery({
    queryKey: ["edited", namespace, name],
    enabled: name !== undefined,
    gcTime: 0,
    staleTime: Infinity,
    retry: false,
    queryFn: ({ signal }) => loadService({ namespace: namespace ?? "", name: name ?? "" }, signal),
  });
  if (name === undefined) return <ServiceForm key="new" />;
  if (edited.data) return <ServiceForm key={`${namespace}/${name}`} edited={edited.data} />;
  return edited.error ? (
    <Fault error={edited.error} what="Failed to load the service." />
  ) : (
    <Loading what="the service" />
  );
}

function ServiceForm({ edited }: { edited?: ExposedService }) {
  const chosenNamespace = useNamespace() ?? "default";
  const [form, setForm] = useState(edited ? formOf(edited) : emptyForm(chosenNamespace));
  const [typed, setTyped] = useState(form);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  useEffect(() => {
    const timer = setTimeout(() => setTyped(form), DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [form]);
  const { name, namespace } = typed;
  const allowed = useAllowed(namespace);
  const isNamed = name !== "" && namespace !== "";
  const client = useQueryClient();
  const storedKey = ["exposed", namespace, name];
  const stored = useQuery({
    queryKey: storedKey,
    enabled: isNamed,
    gcTime: 0,
    retry: false,
    // The preview must not change unnoticed.
    refetchOnWindowFocus: false,
    refetchOnReconnect: false,
    queryFn: ({ signal }) => loadService({ namespace, name }, signal),
  });
  const existing = stored.data;
  // An empty field keeps the address of a service that exists.
  const addresses = typed.addresses.trim() === "" && !existing ? defaultAddressOf(allowed) : undefined;
  const settled = addresses ? { ...typed, addresses } : typed;
  const [chosen, setChosen] = useState(edited);
  const loaded = chosen?.metadata?.name === name && chosen.metadata.namespace === namespace ? chosen : undefined;
  const loadedForm = loaded && formOf(loaded);
  const edit = { namespace, name, opened: loaded ?? existing, patch: specOf(settled, loadedForm) };
  const id = ["expose", namespace, name, edit.opened?.metadata?.resourceVersion, edit.patch];
  const tried = useQuery({
    queryKey: id,
    enabled: isNamed && allowed !== undefined && !stored.isPending,
    gcTime: 0,
    retry: false,
    queryFn: ({ signal }) => previewService(edit, signal),
  });
  const invalid = invalidField(settled, tried.error);
  const write = useMutation({
    mutationFn: () => writeService(edit, { query: { confirmWithin } }),
    onSuccess: (result) => reportWrite(`${namespace}/${name} exposed`, result),
  });
  const change = (fields: Partial<ExposeForm>) => {
    setForm({ ...form, ...fields });
    if (write.isError) write.reset();
  };
  const load = (service: ExposedService, fields: ExposeForm) => {
    setChosen(service);
    setForm(fields);
    setTyped(fields);
    write.reset();
  };
  const outdated = [tried.error, write.error].find((error) => error instanceof Outdated);
  const continueFrom = (current: ExposedService) => {
    if (loaded) return load(current, rebasedForm(loaded, form, current));
    client.setQueryData(storedKey, current);
    write.reset();
  };
  const ready = typed === form && !outdated && tried.isSuccess && tried.data.all.some((one) => one.is !== "same");
  const command = exposeCommand(settled, loadedForm);
  return (
    <>
      <PageHead
        title={edited ? `Edit ${edited.metadata?.namespace}/${edited.metadata?.name}` : "Add a service"}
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
                <button type="button" className="button tiny" onClick={() => load(existing, formOf(existing))}>
                  Load its settings
                </button>
              </div>
            )}
            <Fields
              form={form}
              allowed={allowed}
              invalid={invalid}
              hasRules={hasAclRules(form, loaded ? undefined : existing)}
              change={change}
            />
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
                  onSuccess: () => go(["services", namespace, name, resources.exposedService.kind]),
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
            {outdated && <OutdatedNotice error={outdated} onRebase={continueFrom} />}
            <Fault error={invalid || outdated ? undefined : tried.error} what="Dry run failed." />
            {!outdated && write.error?.message !== tried.error?.message && (
              <Fault error={write.error} what="Failed to expose the service." />
            )}
            {!outdated && tried.isSuccess && <Preview attempt={tried.data} id={id} />}
            {tried.isFetching && <span className="quiet pulse">Validating…</span>}
            {isNamed && !invalid && !outdated && command && <Command text={command} />}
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
  hasRules,
  change,
}: {
  form: ExposeForm;
  allowed: Allowed | undefined;
  invalid: ReturnType<typeof invalidField>;
  /** Whether the ACL is in `clientPolicy.authorization`. */
  hasRules: boolean;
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
  const clients = (key: "allow" | "deny", label: string, hint: string) =>
    hasRules && form[key] === ""
      ? field(key, label, ACL_RULES_HINT, (control) => <input {...control} disabled />)
      : field(key, label, hint);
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
      {clients(
        "allow",
        "Allowed clients",
        "IP addresses or CIDRs, or “any”. Default: those that the nodes’ firewalls admit.",
      )}
      {clients(
        "deny",
        "Denied clients",
        "IP addresses or CIDRs. If a client is allowed too, the longer prefix decides.",
      )}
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
