// The form that sends a share of a service's new sessions to a new version.
import { useState } from "react";
import type { Backend } from "../api/types";
import { canaryBackend, refsOf, withCanary, withRefs } from "../state/canary";
import { endpoint, list } from "../state/expose-form";
import type { Service } from "../state/services";
import { Warnings } from "./basics";
import { EditDialog } from "./edit-dialog";

/** `template` is the Backend whose health check the canary gets. */
export function CanaryDialog({
  service,
  template,
  onClose,
}: {
  service: Service;
  template: Backend | undefined;
  onClose: () => void;
}) {
  const [{ route, resource }] = useState(service);
  const [name, setName] = useState(`${route.metadata?.name}-canary`);
  const [typed, setTyped] = useState("");
  const [percent, setPercent] = useState("10");
  const endpoints = list(typed);
  const errors = [
    ...(endpoints.every(endpoint) ? [] : ["Each endpoint must be HOST:PORT, such as 10.0.0.21:443."]),
    ...(/^[1-9]\d?$/.test(percent) ? [] : ["The share must be a whole number from 1 to 99."]),
  ];
  const isValid = name !== "" && endpoints.length > 0 && errors.length === 0;
  const edit = isValid
    ? {
        resource,
        object: route,
        spec: withRefs(route, withCanary(refsOf(route), name, Number(percent))),
        creates: canaryBackend(route, name, endpoints, template),
      }
    : undefined;
  return (
    <EditDialog
      title={`Add a canary to ${service.name}`}
      verb="Start the canary"
      done={`${name} gets ${percent} % of ${service.name}`}
      edit={edit}
      onClose={onClose}
    >
      <p className="quiet">
        The new version gets a Backend of its own
        {template?.spec.healthCheck && `, with the health check of ${template.metadata.name}`}. Policies that target
        another Backend do not apply to it. Compare its errors and response time under Endpoints, then promote it or
        roll back with Weights.
      </p>
      <div className="filters">
        <label className="field">
          Endpoints of the new version
          <input
            className="input"
            placeholder="10.0.0.21:443 10.0.0.22:443"
            value={typed}
            onChange={(event) => setTyped(event.target.value)}
            autoCapitalize="none"
          />
        </label>
        <label className="field">
          Share of new sessions, in %
          <input
            className="input"
            inputMode="numeric"
            value={percent}
            onChange={(event) => setPercent(event.target.value)}
          />
        </label>
        <label className="field">
          Name of its Backend
          <input
            className="input"
            value={name}
            onChange={(event) => setName(event.target.value.trim())}
            autoCapitalize="none"
          />
        </label>
      </div>
      <Warnings texts={errors} />
    </EditDialog>
  );
}
