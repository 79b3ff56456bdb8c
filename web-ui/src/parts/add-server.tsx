// Adds one server to a Backend.
import { useState } from "react";
import { resources } from "../api/resources";
import type { Backend } from "../api/types";
import { endpointsOf } from "../state/canary";
import { useMay } from "../state/rights";
import { EditDialog } from "./edit-dialog";

export function AddServer({ backend, ports }: { backend: Backend; ports: number[] }) {
  // The Backend as it was when the dialog opened, so that a concurrent change is a conflict.
  const [opened, setOpened] = useState<Backend>();
  const [typed, setTyped] = useState("");
  const { name, namespace } = backend.metadata;
  if (!useMay("patch", resources.backend, namespace)) return null;
  const added = endpointsOf(typed.trim(), ports);
  const close = () => {
    setOpened(undefined);
    setTyped("");
  };
  return (
    <>
      <button
        type="button"
        className="button tiny"
        onClick={() => setOpened(backend)}
        aria-label={`Add a server to ${name}`}
      >
        Add a server
      </button>
      {opened && (
        <EditDialog
          title={`Add a server to ${name}`}
          verb="Add"
          done={`${typed.trim()} added to ${name}`}
          edit={
            added && {
              resource: resources.backend,
              object: opened,
              spec: { ...opened.spec, endpoints: [...opened.spec.endpoints, ...added] },
            }
          }
          onClose={close}
        >
          <label className="field">
            {ports.length > 0 ? "Address" : "Address and port"}
            <input
              className="input"
              value={typed}
              placeholder={ports.length > 0 ? "e.g. db-3=10.0.0.13" : "e.g. 10.0.0.13:5432 or db-3=10.0.0.13:5432"}
              onChange={(event) => setTyped(event.target.value)}
              autoCapitalize="none"
            />
          </label>
          {!added && (
            <p className="small quiet">
              Enter an IP address or a host name{ports.length === 0 && ", a colon, and a port"}. An IPv6 address goes in
              brackets.
            </p>
          )}
        </EditDialog>
      )}
    </>
  );
}
