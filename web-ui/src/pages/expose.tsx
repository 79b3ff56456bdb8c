// A form that exposes a service without YAML, like `guideway expose`.
import { useMutation, useQuery } from "@tanstack/react-query";
import { type ReactNode, useEffect, useId, useState } from "react";
import { ApiError } from "../api/http";
import { Card, Command, Fault, PageHead } from "../parts/basics";
import { ConfirmWithin } from "../parts/confirm-within";
import { Preview } from "../parts/preview";
import { reportWrite } from "../parts/report";
import { expose, previewExpose } from "../state/expose";
import { CHECKS, type ExposeForm, FORWARDING_MODES, ROUTES, defaultCheck, emptyForm, exposeCommand, validate } from "../state/expose-form";
import { useNamespace } from "../state/objects";
import { go } from "../state/route";

const DEBOUNCE_MS = 500;

const isValid = (form: ExposeForm): boolean => Object.keys(validate(form)).length === 0;

export function ExposePage() {
  const [form, setForm] = useState(emptyForm(useNamespace() ?? "default"));
  const [settled, setSettled] = useState(form);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  const [force, setForce] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(form), DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [form]);
  const id = ["expose", settled, force];
  const tried = useQuery({ queryKey: id, enabled: isValid(settled), gcTime: 0, retry: false, queryFn: ({ signal }) => previewExpose(settled, force, signal) });
  const write = useMutation({
    mutationFn: () => expose(settled, force, confirmWithin),
    onSuccess: (result) => reportWrite(`${settled.namespace}/${settled.name} exposed`, result),
  });
  const change = (fields: Partial<ExposeForm>) => {
    setForm({ ...form, ...fields });
    setForce(false);
    if (write.isError) write.reset();
  };
  const ready = settled === form && tried.isSuccess && tried.data.all.some((one) => one.is !== "same");
  const hasConflict = tried.error instanceof ApiError && tried.error.code === 409;
  return (
    <>
      <PageHead title="Add a service" lead="Creates a Backend, a Gateway and a route in one change. To update a service, enter its name and all its settings again." />
      <div className="grid-2">
        <Card title="Service">
          <Fields form={form} settled={settled} change={change} />
        </Card>
        <Card
          title="Dry run"
          actions={
            <button type="button" className="button primary" disabled={!ready || write.isPending} onClick={() => write.mutate(undefined, { onSuccess: () => go(["services", settled.namespace, settled.name, ROUTES[settled.protocol].kind]) })}>
              {write.isPending ? "Applying…" : "Expose"}
            </button>
          }
        >
          <div className="stack">
            <ConfirmWithin value={confirmWithin} onChange={setConfirmWithin} />
            {!isValid(settled) && <p className="quiet">The preview appears once the form is complete.</p>}
            <Fault error={tried.error} what="Dry run failed." />
            {write.error?.message !== tried.error?.message && <Fault error={write.error} what="Failed to expose the service." />}
            {(hasConflict || force) && (
              <label className="row">
                <input type="checkbox" checked={force} onChange={(event) => setForce(event.target.checked)} />
                Overwrite fields that were changed by other means
              </label>
            )}
            {tried.isSuccess && <Preview attempt={tried.data} id={id} />}
            {tried.isFetching && <span className="quiet pulse">Validating…</span>}
            {isValid(settled) && <Command text={exposeCommand(settled, force, hasConflict || tried.data?.all.some((one) => one.is !== "new"))} />}
          </div>
        </Card>
      </div>
    </>
  );
}

interface Control {
  id: string;
  className: string;
  value: string;
  onChange: (event: { target: { value: string } }) => void;
}

function Fields({ form, settled, change }: { form: ExposeForm; settled: ExposeForm; change: (fields: Partial<ExposeForm>) => void }) {
  const prefix = useId();
  const errors = validate(settled);
  const field = (key: keyof ExposeForm, label: string, hint: string, render: (control: Control) => ReactNode = (control) => <input {...control} autoCapitalize="none" spellCheck={false} />) => {
    // An empty field shows its hint, which says whether it is required.
    const error = settled[key] === "" ? undefined : errors[key];
    const id = `${prefix}-${key}`;
    const control = { id, className: error ? "input bad" : "input", value: form[key], "aria-invalid": Boolean(error), "aria-describedby": `${id}-hint` };
    return (
      <div className="form-field">
        <label htmlFor={id}>{label}</label>
        {render({ ...control, onChange: (event) => change({ [key]: event.target.value }) })}
        <span id={`${id}-hint`} className={error ? "small invalid" : "small quiet"}>
          {error ?? hint}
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
  return (
    <div className="stack">
      <div className="filters">
        {field("name", "Name", "Required. Names all the objects.")}
        {field("namespace", "Namespace", "Required. It must exist.")}
        {field("protocol", "Protocol", "TLS services can share a port.", select([["TCP", "TCP"], ["UDP", "UDP"], ["TLS", "TLS passthrough"]]))}
        {field("ports", "Port", form.protocol === "TLS" ? "Required. Where clients connect." : "Required. One, or several: 500, 4500.")}
      </div>
      {form.protocol === "TLS" && field("hostnames", "Server names", "Required. SNI hostnames, separated by spaces.")}
      {field("endpoints", "Endpoints", "Required. One HOST:PORT per line, by IP address or DNS name. A HOST alone gets the service’s ports.", (control) => <textarea {...control} rows={4} autoCapitalize="none" spellCheck={false} />)}
      {field("standby", "Standby", "Endpoints that take traffic only while no other answers.")}
      {field("addresses", "Addresses", "IP addresses or names of IPAddressPools. Default: a free address of a pool with autoAssign, or else the nodes’ own.")}
      <div className="filters">
        {field("check", "Health check", "How failed endpoints are detected.", select([["", `default (${defaultCheck(form)})`], ...CHECKS.map((type): [string, string] => [type, type])]))}
        {form.check === "HTTP" && field("path", "Path", "The path to request, such as /healthz.")}
        {form.check === "DNS" && field("zone", "Zone", "The name to query, such as example.com.")}
        {field("forwarding", "Forwarding", "NAT and DirectReturn forward in the kernel.", select(FORWARDING_MODES))}
        {field("affinity", "Affinity", "Keeps a client on one server across all ports, as IPsec and RADIUS need.", select([["", "none"], ["ClientIP", "client address"]]))}
        {form.affinity && field("affinityGroup", "Affinity group", "Extends it to the namespace’s services that name this group.")}
        {field("idleTimeout", "Idle timeout", `Closes a session that has had no data for this long. Default: ${form.protocol === "UDP" ? "60s" : "1h"}.`)}
      </div>
    </div>
  );
}
