// Changes a Backend's writer to an eligible endpoint, with the steps of `guideway switchover` without a command.
import type { WriteResult } from "../api/changes";
import { ask } from "../api/http";
import { collection, path, resources } from "../api/resources";
import type { Backend } from "../api/types";

/** How long connections that have just reached the writer have to log in. */
const GRACE_MS = 250;
const POLL_MS = 200;
const TIMEOUT_MS = 90_000;

const pause = (milliseconds: number) => new Promise((resume) => setTimeout(resume, milliseconds));

function step(
  { metadata }: Backend,
  name: string,
  spec: { step: string; to?: string },
  options: Parameters<typeof ask>[1] = {},
) {
  return ask(collection(resources.switchover, metadata.namespace), {
    ...options,
    method: "POST",
    body: { metadata: { name }, spec: { backend: metadata.name, ...spec } },
  });
}

const newName = (): string => `dashboard-${crypto.getRandomValues(new Uint32Array(2)).join("-")}`;

export const trySwitchover = (backend: Backend, to: string, signal: AbortSignal): Promise<WriteResult> =>
  step(backend, newName(), { step: "Start", to }, { query: { dryRun: "All" }, signal });

/** Resolves once `to` is the writer. If a step fails or the page closes, the cluster abandons the switchover after five seconds. */
export async function switchOver(backend: Backend, to: string): Promise<WriteResult> {
  const name = newName();
  await step(backend, name, { step: "Start", to });
  await pause(GRACE_MS);
  const result = await step(backend, name, { step: "Finish" });
  for (const deadline = Date.now() + TIMEOUT_MS; Date.now() < deadline; await pause(POLL_MS)) {
    const writer = (
      await ask<Backend>(path(resources.backend, backend.metadata.name ?? "", backend.metadata.namespace))
    ).body.status?.writer;
    if (writer?.endpoint === to) return result;
    if (writer?.endpoint && !writer.switchover)
      throw new Error(`${to} did not stay eligible, so the writer is ${writer.endpoint}.`);
  }
  throw new Error(
    `There is no writer after ${TIMEOUT_MS / 1000} s. The cluster selects one as soon as an endpoint is eligible.`,
  );
}
