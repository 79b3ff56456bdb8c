// The form that sends a share of a service's new sessions to a new version.
import { useState } from "react";
import { resources } from "../api/resources";
import type { Backend } from "../api/types";
import { endpointsOf, withCanary } from "../state/canary";
import { list } from "../state/expose-form";
import { Warnings } from "./basics";
import { EditDialog } from "./edit-dialog";

/** `ports` are those that every server of the Backend has, if any. */
export function CanaryDialog({
  name,
  backend,
  ports,
  onClose,
}: {
  name: string;
  backend: Backend;
  ports: number[];
  onClose: () => void;
}) {
  // The Backend as it was when the dialog opened, so that a concurrent change is a conflict.
  const [opened] = useState(backend);
  const [typed, setTyped] = useState("");
  const [percent, setPercent] = useState("10");
  const servers = list(typed).map((text) => endpointsOf(text, ports));
  const canaries = servers.flatMap((endpoints) => endpoints ?? []);
  const rule =
    ports.length > 0
      ? "Each server must be a HOST without a port, because it gets all ports of the service."
      : "Each endpoint must be HOST:PORT, such as 10.0.0.21:443.";
  const errors = [
    ...(servers.every(Boolean) ? [] : [rule]),
    ...(/^[1-9]\d?$/.test(percent) ? [] : ["The share must be a whole number from 1 to 99."]),
  ];
  const edit =
    canaries.length > 0 && errors.length === 0
      ? {
          resource: resources.backend,
          object: opened,
          spec: { ...opened.spec, endpoints: withCanary(opened.spec.endpoints, canaries, Number(percent)) },
        }
      : undefined;
  return (
    <EditDialog
      title={`Add a canary to ${name}`}
      verb="Start the canary"
      done={`The canary gets ${percent} % of ${name}`}
      edit={edit}
      onClose={onClose}
    >
      <p className="quiet">
        The new version joins the servers of {opened.metadata.name} with that share of the weight, and has their health
        check. While it is down, the others take its clients. Compare its errors and response time under Endpoints, then
        promote it or roll back with Endpoint weights.
      </p>
      <div className="filters">
        <label className="field">
          Endpoints of the new version
          <input
            className="input"
            placeholder={ports.length > 0 ? "v2=10.0.0.21" : "v2=10.0.0.21:443"}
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
      </div>
      <Warnings texts={errors} />
    </EditDialog>
  );
}
