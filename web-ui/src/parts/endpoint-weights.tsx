// The form for the weights of a Backend's endpoints.
import { useState } from "react";
import { resources } from "../api/resources";
import type { Backend, Thing } from "../api/types";
import { useMay } from "../state/rights";
import { socket } from "../state/topology";
import { Warnings } from "./basics";
import { EditDialog } from "./edit-dialog";
import { Listing } from "./listing";

const PAGE_SIZE = 12;

export function EndpointWeights({ backend }: { backend: Backend }) {
  const [opened, setOpened] = useState<Backend>();
  if (!useMay("patch", resources.backend, backend.metadata.namespace)) return null;
  return (
    <>
      <button
        type="button"
        className="button tiny"
        onClick={() => setOpened(backend)}
        aria-label={`Endpoint weights of ${backend.metadata.name}`}
      >
        Endpoint weights…
      </button>
      {opened && <WeightsForm backend={opened} onClose={() => setOpened(undefined)} />}
    </>
  );
}

function WeightsForm({ backend, onClose }: { backend: Backend; onClose: () => void }) {
  const { metadata, spec } = backend;
  const [weights, setWeights] = useState(spec.endpoints.map(({ weight = 1 }) => String(weight)));
  const fields = spec.endpoints.map(({ ip, hostname, srv, port = 0 }, index) => ({
    index,
    name: srv?.name ?? socket(ip ?? hostname ?? "", port),
  }));
  const isValid = weights.every((weight) => /^\d+$/.test(weight));
  const isChanged = spec.endpoints.some(({ weight = 1 }, index) => weight !== Number(weights[index]));
  const endpoints = spec.endpoints.map((one, index) => ({ ...one, weight: Number(weights[index]) }));
  const edit =
    isValid && isChanged
      ? { resource: resources.backend, object: backend as Thing, spec: { ...spec, endpoints } }
      : undefined;
  return (
    <EditDialog
      title={`Endpoint weights of ${metadata.name}`}
      verb="Save weights"
      done={`Endpoint weights of ${metadata.name} updated`}
      edit={edit}
      onClose={onClose}
    >
      <p className="quiet">
        Endpoints share the Backend’s new sessions in proportion to their weights, in every service that uses it.
      </p>
      <Listing items={fields} what="endpoints" text={({ name }) => name} size={PAGE_SIZE}>
        {(shown) => (
          <div className="spec-fields">
            {shown.map(({ index, name }) => (
              <label key={index} className="field message">
                {name}
                <input
                  className="input"
                  inputMode="numeric"
                  value={weights[index]}
                  onChange={(event) => setWeights(weights.with(index, event.target.value))}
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
