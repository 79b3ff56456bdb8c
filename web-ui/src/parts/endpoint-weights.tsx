// The form for the weights of the endpoints of a service or a Backend.
import { useState } from "react";
import type { Backend } from "../api/types";
import { withServer } from "../state/format";
import { type ListedEndpoint, endpointsOf, serversEdit } from "../state/servers";
import { Warnings } from "./basics";
import { EditDialog } from "./edit-dialog";
import { Listing } from "./listing";
import { ServersButton, type ServersDialogProps } from "./servers-button";

const PAGE_SIZE = 12;

const labelOf = ({ address, server }: ListedEndpoint): string => withServer({ endpoint: address, server }) ?? "";

export function EndpointWeights({ backend }: { backend: Backend }) {
  const title = `Endpoint weights of ${backend.metadata.name}`;
  return (
    <ServersButton backend={backend} text="Endpoint weights…" label={title} title={title}>
      {(props) => <WeightsForm {...props} />}
    </ServersButton>
  );
}

function WeightsForm({ source, ...dialog }: ServersDialogProps) {
  // By address, and only what the user has typed, so that the other weights follow a newer version.
  const [typed, setTyped] = useState(new Map<string, string>());
  const endpoints = endpointsOf(source);
  const textOf = ({ address, weight }: ListedEndpoint) => typed.get(address) ?? String(weight);
  const isValid = endpoints.every((one) => /^\d+$/.test(textOf(one)));
  const changed = endpoints.filter((one) => Number(textOf(one)) !== one.weight);
  const weights = new Map(changed.map((one) => [one.address, Number(textOf(one))]));
  const edit = isValid && changed.length > 0 ? serversEdit(source, { weights }) : undefined;
  return (
    <EditDialog {...dialog} verb="Save weights" done={`${dialog.title} updated`} edit={edit}>
      <p className="quiet">
        Endpoints share the Backend’s new sessions in proportion to their weights, in every service that uses it.
      </p>
      <Listing items={endpoints} what="endpoints" text={labelOf} size={PAGE_SIZE}>
        {(shown) => (
          <div className="spec-fields">
            {shown.map((one) => (
              <label key={labelOf(one)} className="field message">
                {labelOf(one)}
                <input
                  className="input"
                  inputMode="numeric"
                  value={textOf(one)}
                  onChange={(event) => setTyped(new Map(typed).set(one.address, event.target.value))}
                />
              </label>
            ))}
          </div>
        )}
      </Listing>
      <Warnings texts={isValid ? [] : ["Each weight must be a whole number."]} />
    </EditDialog>
  );
}
