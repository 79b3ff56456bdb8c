// Polls the revisions that await confirmation, and reports those that the cluster rolls back.
import { useQuery } from "@tanstack/react-query";
import { useEffect, useRef } from "react";
import { OWN_STATE, ask } from "../api/http";
import { collection, resources } from "../api/resources";
import type { List, Revision } from "../api/types";
import { confirmed, markUndone, notify, undone } from "./notices";

const POLL_MS = 3_000;
/** Objects that a summary names; the others are counted. */
const MAX_NAMED = 3;

export const numberOf = ({ spec }: Revision): number => spec?.number ?? 0;

const objectsOf = ({ spec }: Revision): string[] =>
  (spec?.changes ?? []).map(({ kind, namespace, name }) => `${kind} ${namespace ? `${namespace}/` : ""}${name}`);

export function summaryOf(revision: Revision): string {
  const all = objectsOf(revision).map(
    (object, index) => `${object} ${revision.spec?.changes?.[index]?.action?.toLowerCase()}`,
  );
  return `${all.slice(0, MAX_NAMED).join(", ")}${all.length > MAX_NAMED ? ` and ${all.length - MAX_NAMED} more` : ""}, by ${revision.spec?.author}`;
}

const list = async (fieldSelector: string) =>
  (await ask<List<Revision>>(collection(resources.revision), { query: { fieldSelector, ...OWN_STATE } })).body.items;

/** `receivedAt` is the browser's time for `remainingSeconds`, so that a countdown does not depend on synchronized clocks. */
export function useUnconfirmed(): { revisions: Revision[]; receivedAt: number } {
  const { data, dataUpdatedAt } = useQuery({
    queryKey: ["revisions", "unconfirmed"],
    refetchInterval: POLL_MS,
    queryFn: () => list("status.phase=AwaitingConfirmation"),
  });
  const previous = useRef<Revision[]>([]);
  useEffect(() => {
    if (!data) return;
    const known = new Set([...data.map(numberOf), ...confirmed, ...undone]);
    for (const revision of previous.current) if (!known.has(numberOf(revision))) void reportEnd(revision);
    previous.current = data;
  }, [data]);
  return { revisions: data ?? [], receivedAt: dataUpdatedAt };
}

/** Says nothing if a user confirmed or undid the revision elsewhere. */
async function reportEnd(revision: Revision): Promise<void> {
  const number = numberOf(revision);
  const objects = new Set(objectsOf(revision));
  const report = (what: string) =>
    notify({ tone: "warn", title: `Revision ${number} ${what}`, messages: [summaryOf(revision)] });
  const rollbacks = await list("spec.author=system:rollback").catch(() => undefined);
  if (!rollbacks) {
    report("no longer awaits confirmation. History shows whether it was rolled back.");
  } else if (
    rollbacks.some(
      (rollback) => numberOf(rollback) > number && objectsOf(rollback).some((object) => objects.has(object)),
    )
  ) {
    markUndone(number);
    report("was not confirmed in time, and the cluster rolled it back.");
  }
}
