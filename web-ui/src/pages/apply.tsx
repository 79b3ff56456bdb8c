// Applying YAML: checked by the server as it is typed, with what would change and what that would do.
import { useQuery } from "@tanstack/react-query";
import { useEffect, useMemo, useState } from "react";
import { ApiError, LinkError } from "../api/http";
import { type Resource, resources } from "../api/resources";
import { Card, Fault, PageHead } from "../parts/basics";
import { ConfirmWithin } from "../parts/confirm-within";
import { PartYaml } from "../parts/part-yaml";
import { Preview } from "../parts/preview";
import { reportWrite } from "../parts/report";
import { EXAMPLE, EXAMPLE_ADDRESS, changeDraft, draft, openDraft, sentDraft } from "../state/draft";
import { useAllowed } from "../state/effective-policy";
import { EDITOR, type Opened, PartlyApplied, apply, attempt, openToEdit, parse } from "../state/manifests";
import { holds } from "../state/network";
import { changeCount } from "../state/notices";
import { useNamespace } from "../state/objects";
import type { ServiceName } from "../state/owner";
import { useMay, useWritableKinds } from "../state/rights";
import { replaceQuery, usePlace } from "../state/route";
import { useStore } from "../state/store";
import { word } from "../state/shell";

const SETTLE = 500;

/** Takes the object out of the address: whoever comes back to it finds what was typed, and not the object anew. */
const forgetWanted = () => replaceQuery({ kind: undefined, name: undefined, namespace: undefined });

export function ApplyPage() {
  const namespace = useNamespace() ?? "default";
  const { query } = usePlace();
  const now = useStore(draft);
  const { text, opened } = now;
  const [settled, setSettled] = useState(text);
  const [round, setRound] = useState(0);
  const [busy, setBusy] = useState(false);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  const [fault, setFault] = useState<unknown>();
  const [viewed, setViewed] = useState<{ part: Opened; service: ServiceName }>();
  const wanted = { kind: query.get("kind"), name: query.get("name"), namespace: query.get("namespace") };
  useEffect(() => {
    const resource = (Object.values(resources) as Resource[]).find((one) => one.kind === wanted.kind);
    if (!resource || !wanted.name) return;
    let isHere = true;
    openToEdit(resource, wanted.name, wanted.namespace ?? undefined)
      .then((found) => {
        if (!isHere) return;
        if (found.owner) return setViewed({ part: found, service: found.owner });
        openDraft(found);
        forgetWanted();
      })
      .catch((error: unknown) => isHere && setFault(error));
    return () => {
      isHere = false;
      setViewed(undefined);
    };
  }, [wanted.kind, wanted.name, wanted.namespace]);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(text), SETTLE);
    return () => clearTimeout(timer);
  }, [text]);
  const kinds = useWritableKinds();
  const changed = useStore(changeCount);
  // The example is a Backend, which an operator may not write, with an endpoint that a tenant may not have.
  const allowed = useAllowed(namespace);
  const isExampleAllowed = allowed && (allowed.endpointAddresses?.some((range) => holds(range, EXAMPLE_ADDRESS)) ?? true);
  const mayTryExample = useMay("patch", resources.backend, namespace) && isExampleAllowed;
  const manifests = settled === EXAMPLE && !mayTryExample ? "" : settled;
  const { parts, faults } = useMemo(() => parse(manifests, namespace), [manifests, namespace, kinds]);
  const tried = useQuery({
    queryKey: ["try", settled, namespace, round, changed, opened?.follows, confirmWithin],
    enabled: parts.length > 0 && faults.length === 0,
    gcTime: 0,
    retry: false,
    queryFn: ({ signal }) => attempt(parts, namespace, opened, signal, { ...EDITOR, confirmWithin }),
  });
  const changes = (tried.data?.all ?? []).filter((one) => one.is !== "same");
  const isStored = settled === text && tried.isSuccess && changes.length === 0;
  useEffect(() => {
    if (isStored) changeDraft({ saved: text });
  }, [isStored, text]);
  const type = (text: string) => {
    changeDraft({ text });
    if (wanted.name) forgetWanted();
  };
  const forget = () => {
    // The text is all that is left of the object.
    changeDraft({ saved: "" });
    setRound(round + 1);
  };
  const go = async () => {
    setBusy(true);
    setFault(undefined);
    try {
      const result = await apply(changes.map((one) => one.part), namespace, opened, { ...EDITOR, confirmWithin });
      sentDraft(now, result.opened);
      reportWrite(`${changes.map((one) => one.part.key).join(", ")} applied`, result);
    } catch (error) {
      setFault(error);
    }
    // What is left to do is asked anew.
    setRound(round + 1);
    setBusy(false);
  };
  // An object that was opened is replaced: what is missing from the text is taken out.
  const replaces = opened !== undefined && parts.some((part) => part.key === opened.key);
  const write = replaces ? "kubectl replace" : "guideway apply --force-conflicts";
  const command = `guideway apply --dry-run -n ${word(namespace)} -f FILE\n${write} -n ${word(namespace)} -f FILE`;
  const ready = settled === text && tried.isSuccess && changes.length > 0;
  if (viewed) return <PartYaml {...viewed} />;
  return (
    <>
      <PageHead title="Apply YAML" lead="The server validates manifests as you type, and a dry run shows the impact on active sessions." command={command} />
      <div className="grid-2">
        <Card title="Manifests">
          <textarea className="editor" spellCheck={false} aria-label="Manifests, as YAML" value={text} onChange={(event) => type(event.target.value)} rows={24} />
          <p className="small quiet">Objects without a namespace go to “{namespace}”.</p>
        </Card>
        <Card
          title="Dry run"
          actions={
            <button type="button" className="button primary" disabled={!ready || busy} onClick={() => void go()}>
              {busy ? "Applying…" : `Apply${changes.length > 1 ? ` ${changes.length} objects` : ""}`}
            </button>
          }
        >
          <div className="stack">
            <ConfirmWithin value={confirmWithin} onChange={setConfirmWithin} replaces={changes.length > 0 && tried.data?.replaces} />
            {faults.map((text) => (
              <div key={text} className="said bad" role="alert">
                {text}
              </div>
            ))}
            {parts.length === 0 && faults.length === 0 && <p className="quiet">Nothing to apply yet.</p>}
            <Fault error={tried.error} what="Dry run failed." />
            {opened && !opened.follows && tried.error instanceof ApiError && tried.error.code === 409 && (
              <button type="button" className="button" onClick={() => changeDraft({ opened: { ...opened, follows: true } })}>
                Compare with the stored object
              </button>
            )}
            <Fault error={fault} what={outcomeOf(fault, isStored)} />
            {tried.data && <Preview attempt={tried.data} id={[settled, namespace, round]} onDeleted={forget} />}
            {tried.isFetching && <span className="quiet pulse">Validating…</span>}
          </div>
        </Card>
      </div>
    </>
  );
}

/** Only a refusal shows that nothing was written. After a lost reply, the dry run shows what is stored. */
function outcomeOf(fault: unknown, isStored: boolean): string {
  if (fault instanceof PartlyApplied) return "Apply failed for some objects.";
  const isUnknown = fault instanceof LinkError || (fault instanceof ApiError && fault.code >= 500);
  if (!isUnknown) return "Apply failed; nothing was changed.";
  return isStored ? "The reply was lost, but the change is stored." : "The reply was lost, so the change may be stored. The dry run shows what is left to apply.";
}
