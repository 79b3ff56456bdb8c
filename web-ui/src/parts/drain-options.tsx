// The options that the drain forms of an endpoint and of a node share.
import { useState, type ReactNode } from "react";
import { word } from "../state/shell";

export interface DrainOptions {
  /** The fields that they add to a Drain's `spec`. */
  spec: Record<string, string>;
  /** The same as flags of `guideway drain`, each after a space. */
  flags: string;
  fields: ReactNode;
}

export function useDrainOptions(target: "endpoint" | "node"): DrainOptions {
  const [closesIdle, setClosesIdle] = useState(false);
  const [idle, setIdle] = useState("1s");
  const [keeps, setKeeps] = useState(false);
  const [closes, setCloses] = useState(false);
  const spec: Record<string, string> = {
    ...(closesIdle && { closeIdleAfter: idle.trim() }),
    ...(keeps && { affinity: "Keep" }),
    ...(closes && { deadline: "60s", atDeadline: "Close" }),
  };
  const flags = `${closesIdle ? ` --close-idle ${word(idle.trim())}` : ""}${keeps ? " --keep-affinity" : ""}${closes ? " --close-after 60s" : ""}`;
  const fields = (
    <>
      <label className="row">
        <input type="checkbox" checked={closesIdle} onChange={(event) => setClosesIdle(event.target.checked)} />
        Close idle connections between two requests
      </label>
      {closesIdle && (
        <>
          <label className="row">
            Idle time
            <input
              className="input"
              value={idle}
              onChange={(event) => setIdle(event.target.value)}
              autoCapitalize="none"
            />
          </label>
          <p className="small quiet">
            A connection is closed once the server has answered and nothing has passed for this long. An open
            transaction looks idle too. DirectReturn connections stay open, because their replies pass no node.
          </p>
        </>
      )}
      {target === "endpoint" && (
        <label className="row">
          <input type="checkbox" checked={keeps} onChange={(event) => setKeeps(event.target.checked)} />
          Let clients with affinity for it reconnect
        </label>
      )}
      <label className="row">
        <input type="checkbox" checked={closes} onChange={(event) => setCloses(event.target.checked)} />
        Close remaining sessions after 60 s, at the Drain’s close rate
      </label>
    </>
  );
  return { spec, flags, fields };
}
