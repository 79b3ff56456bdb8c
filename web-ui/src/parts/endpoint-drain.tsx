// Draining one endpoint, and undoing that.
import { useState } from "react";
import { ask } from "../api/http";
import { collection, path, resources } from "../api/resources";
import type { Drain } from "../api/types";
import { useMay } from "../state/rights";
import { socket, splitSocket } from "../state/topology";
import { ActionDialog } from "./dialog";
import { useDrainOptions } from "./drain-options";
import { word } from "../state/shell";

export const drainOfEndpoint = (drains: Drain[], endpoint: string): Drain | undefined =>
  drains.find((drain) => {
    const target = drain.spec?.target?.endpoint;
    return target !== undefined && target !== null && socket(target.ip, target.port) === endpoint;
  });

/** A name for the Drain of an endpoint: what remains of the address in letters that names take. */
export const drainName = (endpoint: string): string => `endpoint-${endpoint.replace(/[^0-9a-f]+/gi, "-").replace(/^-|-$/g, "").toLowerCase()}`;

export function EndpointDrain({ endpoint, drain }: { endpoint: string; drain: Drain | undefined }) {
  // What the dialog is about stays as it was opened, whatever others begin and end meanwhile.
  const [opened, setOpened] = useState<{ drain: Drain | undefined }>();
  const options = useDrainOptions("endpoint");
  const mayDrain = useMay("create", resources.drain);
  const mayEnd = useMay("delete", resources.drain);
  if (!(drain ? mayEnd : mayDrain)) return null;
  const { ip, port } = splitSocket(endpoint);
  const name = opened?.drain?.metadata?.name ?? drainName(endpoint);
  const body = { apiVersion: "guideway.dev/v1alpha1", kind: "Drain", metadata: { name }, spec: { target: { endpoint: { ip, port } }, ...options.spec } };
  return (
    <>
      <button type="button" className="button tiny" onClick={() => setOpened({ drain })} aria-label={`${drain ? "End drain of" : "Drain"} ${endpoint}`}>
        {drain ? "End drain" : "Drain"}
      </button>
      {opened && !opened.drain && (
        <ActionDialog
          title={`Drain ${endpoint}`}
          verb="Drain the endpoint"
          dryKey={["drain", endpoint, options.flags]}
          dry={(signal) => ask(collection(resources.drain), { method: "POST", body, query: { dryRun: "All" }, signal })}
          act={() => ask(collection(resources.drain), { method: "POST", body })}
          done={`${endpoint} is being drained`}
          command={`guideway drain ${word(endpoint)}${options.flags}`}
          onClose={() => setOpened(undefined)}
        >
          <p>The endpoint gets no new sessions from any route. Existing sessions continue until they end.</p>
          {options.fields}
        </ActionDialog>
      )}
      {opened?.drain && (
        <ActionDialog
          title={`End the drain of ${endpoint}`}
          verb="End the drain"
          dryKey={["undrain", name]}
          dry={(signal) => ask(path(resources.drain, name), { method: "DELETE", query: { dryRun: "All" }, signal })}
          act={() => ask(path(resources.drain, name), { method: "DELETE" })}
          done={`${endpoint} accepts new sessions again`}
          command={`guideway undrain ${word(endpoint)}`}
          onClose={() => setOpened(undefined)}
        />
      )}
    </>
  );
}
