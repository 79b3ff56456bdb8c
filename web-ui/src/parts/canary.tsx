// The form that sends a share of a service's new sessions to a new version.
import { useState } from "react";
import type { Backend } from "../api/types";
import { canaryWeights } from "../state/canary";
import { endpointsOf, serversEdit } from "../state/servers";
import { list } from "../state/spec-fields";
import { Warnings } from "./basics";
import { EditDialog } from "./edit-dialog";
import { ServersButton, type ServersDialogProps } from "./servers-button";

/** `name` is that of the route. */
export function AddCanary({ name, backend }: { name: string; backend: Backend }) {
  return (
    <ServersButton backend={backend} text="Add a canary…" title={`Add a canary to ${name}`}>
      {(props) => <CanaryForm name={name} {...props} />}
    </ServersButton>
  );
}

function CanaryForm({ name, source, ...dialog }: ServersDialogProps & { name: string }) {
  const [typed, setTyped] = useState("");
  const [percent, setPercent] = useState("10");
  const added = list(typed);
  const isShare = /^[1-9]\d?$/.test(percent);
  const isComplete = added.length > 0 && isShare;
  const edit = isComplete
    ? serversEdit(source, { added, weights: canaryWeights(endpointsOf(source), added, Number(percent)) })
    : undefined;
  const errors = [];
  if (isComplete && !edit) errors.push("Each endpoint must be HOST:PORT, such as 10.0.0.21:443.");
  if (!isShare) errors.push("The share must be a whole number from 1 to 99.");
  return (
    <EditDialog {...dialog} verb="Start the canary" done={`The canary gets ${percent} % of ${name}`} edit={edit}>
      <p className="quiet">
        The new version joins the servers of {source.metadata?.name} with that share of the weight, and has their health
        check. While it is down, the others take its clients. Compare its errors and response time under Endpoints, then
        promote it or roll back with Endpoint weights.
      </p>
      <div className="filters">
        <label className="field">
          Endpoints of the new version
          <input
            className="input"
            placeholder="v2=10.0.0.21:443"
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
