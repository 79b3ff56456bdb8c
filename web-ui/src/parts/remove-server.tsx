// Removes the endpoints of one server from a Backend.
import { useState } from "react";
import { resources } from "../api/resources";
import type { Backend } from "../api/types";
import { addressOf } from "../state/canary";
import { useMay } from "../state/rights";
import { EditDialog } from "./edit-dialog";
import { Listing } from "./listing";

const PAGE_SIZE = 12;

export function RemoveServer({ backend, ports }: { backend: Backend; ports: number[] }) {
  // The Backend as it was when the dialog opened, so that a concurrent change is a conflict.
  const [opened, setOpened] = useState<Backend>();
  const { name, namespace } = backend.metadata;
  if (!useMay("patch", resources.backend, namespace)) return null;
  return (
    <>
      {backend.spec.endpoints.length > Math.max(1, ports.length) && (
        <button
          type="button"
          className="button tiny"
          onClick={() => setOpened(backend)}
          aria-label={`Remove a server from ${name}`}
        >
          Remove a server
        </button>
      )}
      {opened && <RemovalForm backend={opened} ports={ports} onClose={() => setOpened(undefined)} />}
    </>
  );
}

function RemovalForm({ backend, ports, onClose }: { backend: Backend; ports: number[]; onClose: () => void }) {
  const { metadata, spec } = backend;
  const servers = spec.endpoints.map((one) => one.server ?? addressOf(one, ports));
  const [chosen, setChosen] = useState<string>();
  const endpoints = spec.endpoints.filter((_, index) => servers[index] !== chosen);
  const edit =
    chosen === undefined ? undefined : { resource: resources.backend, object: backend, spec: { ...spec, endpoints } };
  return (
    <EditDialog
      title={`Remove a server from ${metadata.name}`}
      verb="Remove"
      done={`${chosen} removed from ${metadata.name}`}
      edit={edit}
      onClose={onClose}
    >
      <p className="quiet">
        It gets no new sessions from any service that uses this Backend. Drain it first to wait for those that are open.
      </p>
      <Listing items={[...new Set(servers)]} what="servers" text={(server) => server} size={PAGE_SIZE}>
        {(shown) =>
          shown.map((server) => (
            <label key={server} className="row message">
              <input type="radio" name="server" checked={server === chosen} onChange={() => setChosen(server)} />
              {server}
            </label>
          ))
        }
      </Listing>
    </EditDialog>
  );
}
