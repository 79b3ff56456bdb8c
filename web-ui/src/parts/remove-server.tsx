// Removes the endpoints of one server from a service or a Backend.
import { useState } from "react";
import type { Backend } from "../api/types";
import { type ListedEndpoint, endpointsOf, serversEdit } from "../state/servers";
import { EditDialog } from "./edit-dialog";
import { Listing } from "./listing";
import { ServersButton, type ServersDialogProps } from "./servers-button";

const PAGE_SIZE = 12;

const serverOf = ({ server, address }: ListedEndpoint): string => server ?? address;

export function RemoveServer({ backend, hasSeveral }: { backend: Backend; hasSeveral: boolean }) {
  const title = `Remove a server from ${backend.metadata.name}`;
  return (
    <ServersButton backend={backend} text="Remove a server" label={title} title={title} hidden={!hasSeveral}>
      {(props) => <RemovalForm {...props} />}
    </ServersButton>
  );
}

function RemovalForm({ source, ...dialog }: ServersDialogProps) {
  const [chosen, setChosen] = useState<string>();
  const endpoints = endpointsOf(source);
  const removed = endpoints.filter((one) => serverOf(one) === chosen).map(({ address }) => address);
  const edit = removed.length > 0 ? serversEdit(source, { removed }) : undefined;
  return (
    <EditDialog {...dialog} verb="Remove" done={`${chosen} removed from ${source.metadata?.name}`} edit={edit}>
      <p className="quiet">
        It gets no new sessions from any service that uses this Backend. Drain it first to wait for those that are open.
      </p>
      <Listing items={[...new Set(endpoints.map(serverOf))]} what="servers" text={(server) => server} size={PAGE_SIZE}>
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
