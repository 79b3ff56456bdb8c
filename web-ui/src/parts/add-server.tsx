// Adds one server to a service or a Backend.
import { useState } from "react";
import type { Backend } from "../api/types";
import { isService, serversEdit } from "../state/servers";
import { EditDialog } from "./edit-dialog";
import { ServersButton, type ServersDialogProps } from "./servers-button";

export function AddServer({ backend }: { backend: Backend }) {
  const title = `Add a server to ${backend.metadata.name}`;
  return (
    <ServersButton backend={backend} text="Add a server" label={title} title={title}>
      {(props) => <AdditionForm {...props} />}
    </ServersButton>
  );
}

function AdditionForm({ source, ...dialog }: ServersDialogProps) {
  const [typed, setTyped] = useState("");
  const added = typed.trim();
  const edit = added ? serversEdit(source, { added: [added] }) : undefined;
  return (
    <EditDialog {...dialog} verb="Add" done={`${added} added to ${source.metadata?.name}`} edit={edit}>
      <label className="field">
        Address and port
        <input
          className="input"
          value={typed}
          placeholder="e.g. 10.0.0.13:5432 or db-3=10.0.0.13:5432"
          onChange={(event) => setTyped(event.target.value)}
          autoCapitalize="none"
        />
      </label>
      {!edit && (
        <p className="small quiet">
          Enter an IP address or a host name, a colon, and a port. An IPv6 address goes in brackets.
          {isService(source) && " Without a port, the server gets the same ports as the others."}
        </p>
      )}
    </EditDialog>
  );
}
