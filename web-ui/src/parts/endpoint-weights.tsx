// The form for the weights of a Backend's endpoints.
import { useState } from "react";
import { resources } from "../api/resources";
import type { Backend, Thing } from "../api/types";
import { addressOf } from "../state/canary";
import { withServer } from "../state/format";
import { useMay } from "../state/rights";
import { Warnings } from "./basics";
import { EditDialog } from "./edit-dialog";
import { Listing } from "./listing";

const PAGE_SIZE = 12;

export function EndpointWeights({ backend, ports }: { backend: Backend; ports: number[] }) {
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
      {opened && <WeightsForm backend={opened} ports={ports} onClose={() => setOpened(undefined)} />}
    </>
  );
}

function WeightsForm({ backend, ports, onClose }: { backend: Backend; ports: number[]; onClose: () => void }) {
  const { metadata, spec } = backend;
  const labelOf = (one: (typeof spec.endpoints)[number]) =>
    withServer({ endpoint: addressOf(one, ports), server: one.server ?? undefined }) ?? "";
  const [weights, setWeights] = useState(
    () => new Map(spec.endpoints.map((one) => [labelOf(one), String(one.weight ?? 1)])),
  );
  const isValid = [...weights.values()].every((weight) => /^\d+$/.test(weight));
  const endpoints = spec.endpoints.map((one) => ({ ...one, weight: Number(weights.get(labelOf(one))) }));
  const isChanged = spec.endpoints.some(({ weight = 1 }, index) => weight !== endpoints[index]?.weight);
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
      <Listing items={[...weights.keys()]} what="endpoints" text={(name) => name} size={PAGE_SIZE}>
        {(shown) => (
          <div className="spec-fields">
            {shown.map((name) => (
              <label key={name} className="field message">
                {name}
                <input
                  className="input"
                  inputMode="numeric"
                  value={weights.get(name)}
                  onChange={(event) => setWeights(new Map(weights).set(name, event.target.value))}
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
