// The dialog that changes the writer of a Backend with `singleWriter`.
import { useState } from "react";
import { resources } from "../api/resources";
import type { Backend } from "../api/types";
import { useMay } from "../state/rights";
import { word } from "../state/shell";
import { switchOver, trySwitchover } from "../state/switchover";
import { Command } from "./basics";
import { useEndpointLabels } from "../state/server-names";
import { ActionDialog } from "./dialog";

export function SwitchoverButton({ backend }: { backend: Backend }) {
  // The candidates stay as they were when the dialog opened, since the switchover itself changes them.
  const [opened, setOpened] = useState<Backend>();
  if (!useMay("create", resources.switchover, backend.metadata.namespace)) return null;
  return (
    <>
      <button type="button" className="button tiny" onClick={() => setOpened(backend)}>
        Switch over…
      </button>
      {opened && <SwitchoverDialog backend={opened} onClose={() => setOpened(undefined)} />}
    </>
  );
}

function SwitchoverDialog({ backend, onClose }: { backend: Backend; onClose: () => void }) {
  const { name = "", namespace = "" } = backend.metadata;
  const { endpoint: writer, eligible = [] } = backend.status?.writer ?? {};
  const candidates = eligible.filter((endpoint) => endpoint !== writer);
  const labelOf = useEndpointLabels();
  const [to, setTo] = useState(candidates[0] ?? "");
  return (
    <ActionDialog
      title={`Switch over ${namespace}/${name}`}
      verb="Switch over"
      danger
      disabled={to === ""}
      dryKey={["switchover", namespace, name, to]}
      dry={(signal) => trySwitchover(backend, to, signal)}
      act={() => switchOver(backend, to)}
      done={`${labelOf(to)} is the writer of ${namespace}/${name}`}
      quiet={`The connections to ${labelOf(writer ?? "the old writer")} are closed. New connections wait, and then go to ${labelOf(to)}.`}
      onClose={onClose}
    >
      {to ? (
        <label className="row target">
          Next writer
          <select className="input" value={to} onChange={(event) => setTo(event.target.value)}>
            {candidates.map((endpoint) => (
              <option key={endpoint} value={endpoint}>
                {labelOf(endpoint)}
              </option>
            ))}
          </select>
        </label>
      ) : (
        <>
          <p>
            No other endpoint is eligible. A replica must be promoted while no client writes, and a browser cannot run
            the command that does so:
          </p>
          <Command text={`guideway switchover backend/${word(name)} -n ${word(namespace)} -- COMMAND`} />
        </>
      )}
    </ActionDialog>
  );
}
