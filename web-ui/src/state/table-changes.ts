// What objects that are to be applied would do to the tables.
import { ApiError, ask } from "../api/http";
import { collection, resources } from "../api/resources";
import type { PoolReview } from "../api/types";
import { type Tried, bare } from "./manifests";
import { askMay } from "./rights";

export type TableChange = NonNullable<NonNullable<PoolReview["status"]>["pools"]>[number];

/** Objects that are asked about; of more, the first. */
const MOST = 20;

/**
 * The tables that each object changes in its namespace, by the key of its part, were it applied alone. One is asked for after the
 * other: a node thinks through one change at a time, and others wait for it too.
 */
export async function tableChanges(changes: Tried[], signal: AbortSignal): Promise<Map<string, TableChange[]>> {
  const found = new Map<string, TableChange[]>();
  const rights = new Map<string, boolean>();
  for (const { part, becomes, backend } of changes.slice(0, MOST)) {
    const { key, namespace } = part;
    if (!namespace || !becomes) continue;
    const may = rights.get(namespace) ?? (await askMay("create", resources.poolReview, namespace, signal));
    rights.set(namespace, may);
    if (!may) continue;
    const body = { apiVersion: "guideway.dev/v1alpha1", kind: "PoolReview", metadata: { name: "apply" }, spec: { withObject: bare(backend ?? becomes) } };
    try {
      const answer = await ask<PoolReview>(collection(resources.poolReview, namespace), { method: "POST", body, signal });
      found.set(key, answer.body.status?.pools ?? []);
    } catch (error) {
      // It needs another of the objects, or one may create it but not change it.
      if (!(error instanceof ApiError && [403, 422].includes(error.code))) throw error;
    }
  }
  return found;
}
