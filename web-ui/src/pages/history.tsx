// The configuration history: revisions, their diffs, and rollback.
import { useInfiniteQuery, useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { stringify } from "yaml";
import { OWN_STATE, ask } from "../api/http";
import { apiVersion, collection, path, resources } from "../api/resources";
import type { List, Revision, Rollback } from "../api/types";
import { Badge, Card, Empty, Fault, Loading, PageHead, Warnings } from "../parts/basics";
import { ActionDialog, Dialog } from "../parts/dialog";
import { DIFFS_PER_PAGE, Difference } from "../parts/difference";
import { Listing } from "../parts/listing";
import { askToUndo } from "../parts/revision-actions";
import { diff } from "../state/diff";
import { counted, moment } from "../state/format";
import { markRolledBack } from "../state/notices";
import { useMay, useMayRevert } from "../state/rights";

const PAGE = 50;
const REFRESH_EVERY = 5_000;
const ROLLBACK_TIMEOUT = 60_000;
/** Objects that a row names; the others are counted. */
const NAMED = 3;

type Change = NonNullable<NonNullable<Revision["spec"]>["changes"]>[number];

const nameOf = (change: Change): string =>
  `${change.kind} ${change.namespace ? `${change.namespace}/` : ""}${change.name}`;
const yamlOf = (manifest: unknown): string => (manifest ? stringify(manifest).trimEnd() : "");

export function HistoryPage() {
  const [shown, setShown] = useState<number>();
  /** The open rollback dialog; without `to` it undoes the last change. */
  const [rollback, setRollback] = useState<{ to?: number }>();
  const found = useInfiniteQuery({
    queryKey: ["revisions"],
    initialPageParam: undefined as string | undefined,
    queryFn: async ({ pageParam, signal }) => {
      const query = { limit: PAGE, continue: pageParam, ...OWN_STATE };
      return (await ask<List<Revision>>(collection(resources.revision), { query, signal })).body;
    },
    getNextPageParam: (page) => page.metadata?.continue || undefined,
    refetchInterval: REFRESH_EVERY,
  });
  const revisions = found.data?.pages.flatMap((page) => page.items) ?? [];
  const mayRevert = useMayRevert(revisions);
  // A rollback is of the whole cluster, and a user of one namespace does not see the changes in the others.
  const seesAll = useMay("list", resources.gateway);
  const mayRestore = (index: number) => index > 0 && seesAll && mayRevert(revisions.slice(0, index));
  return (
    <>
      <PageHead
        title="History"
        lead="Every configuration change to the objects that you may read, in all namespaces."
        command="guideway history"
      >
        {revisions.length > 0 && mayRevert(revisions.slice(0, 1)) && (
          <button
            type="button"
            className="button"
            onClick={() => (seesAll ? setRollback({}) : askToUndo(revisions[0]?.spec?.number))}
          >
            Undo last change
          </button>
        )}
      </PageHead>
      <Fault error={found.error} what="Failed to load the history." />
      {found.isPending && <Loading what="the history" />}
      {found.data && (
        <Card title={`${counted(revisions.length, "revision")}${found.hasNextPage ? ", more available" : ""}`} flush>
          {revisions.length === 0 ? (
            <Empty title="No revisions">The next configuration change appears here.</Empty>
          ) : (
            <Listing
              items={revisions}
              what="revisions"
              text={({ spec }) => [spec?.number, spec?.author, ...(spec?.changes ?? []).map(nameOf)].join(" ")}
              main
            >
              {(page) => (
                <div className="table-box">
                  <table className="table cards">
                    <thead>
                      <tr>
                        <th>Revision</th>
                        <th>Time</th>
                        <th>Author</th>
                        <th>Changes</th>
                        <th>Actions</th>
                      </tr>
                    </thead>
                    <tbody>
                      {page.map((revision) => (
                        <Row
                          key={revision.metadata?.name}
                          revision={revision}
                          onShow={setShown}
                          onRestore={mayRestore(revisions.indexOf(revision)) ? (to) => setRollback({ to }) : undefined}
                        />
                      ))}
                    </tbody>
                  </table>
                </div>
              )}
            </Listing>
          )}
          {found.hasNextPage && (
            <div className="more">
              <button
                type="button"
                className="button"
                disabled={found.isFetchingNextPage}
                onClick={() => void found.fetchNextPage()}
              >
                {found.isFetchingNextPage ? "Loading…" : "Load older revisions"}
              </button>
            </div>
          )}
        </Card>
      )}
      {shown !== undefined && <RevisionDialog number={shown} onClose={() => setShown(undefined)} />}
      {rollback && (
        <RollbackDialog to={rollback.to} onDone={() => void found.refetch()} onClose={() => setRollback(undefined)} />
      )}
    </>
  );
}

function Row({
  revision,
  onShow,
  onRestore,
}: {
  revision: Revision;
  onShow: (number: number) => void;
  onRestore: ((number: number) => void) | undefined;
}) {
  const { spec } = revision;
  const number = spec?.number ?? 0;
  const changes = spec?.changes ?? [];
  const time = revision.metadata?.creationTimestamp;
  return (
    <tr>
      <td className="mono">{number}</td>
      <td className="nowrap">
        <time dateTime={time}>{moment(time)}</time>
      </td>
      <td>
        {spec?.author}
        {spec?.impersonatedBy && <span className="quiet"> (by {spec.impersonatedBy})</span>}
      </td>
      <td>
        {spec?.rollbackTo !== undefined && <Badge tone="info">rollback to {spec.rollbackTo}</Badge>}
        {revision.status?.phase === "AwaitingConfirmation" && <Badge tone="warn">unconfirmed</Badge>}
        {spec?.truncated && <Badge tone="warn">too large to undo</Badge>}
        {changes.slice(0, NAMED).map((change) => (
          <div key={nameOf(change)}>
            <span className="mono">{nameOf(change)}</span> {change.action?.toLowerCase()}
          </div>
        ))}
        {changes.length > NAMED && <div className="small quiet">and {changes.length - NAMED} more</div>}
      </td>
      <td className="nowrap">
        {!spec?.truncated && (
          <button
            type="button"
            className="button quiet tiny"
            aria-label={`Diff of revision ${number}`}
            onClick={() => onShow(number)}
          >
            Diff
          </button>
        )}
        {onRestore && (
          <button
            type="button"
            className="button quiet tiny"
            aria-label={`Restore revision ${number}`}
            onClick={() => onRestore(number)}
          >
            Restore
          </button>
        )}
      </td>
    </tr>
  );
}

function Changes({ changes }: { changes: Change[] }) {
  return (
    <Listing
      items={changes}
      what="objects"
      text={(change) => `${nameOf(change)} ${change.action}`}
      size={DIFFS_PER_PAGE}
    >
      {(shown) =>
        shown.map((change) => (
          <div key={nameOf(change)} className="stack tight">
            <div className="row">
              <strong className="grow">{nameOf(change)}</strong>
              <Badge>{change.action?.toLowerCase()}</Badge>
            </div>
            <Difference lines={diff(yamlOf(change.before), yamlOf(change.after))} of={nameOf(change)} />
          </div>
        ))
      }
    </Listing>
  );
}

function RevisionDialog({ number, onClose }: { number: number; onClose: () => void }) {
  const found = useQuery({
    queryKey: ["revision", number],
    gcTime: 0,
    queryFn: ({ signal }) => ask<Revision>(path(resources.revision, String(number)), { query: OWN_STATE, signal }),
  });
  const close = (
    <button type="button" className="button" onClick={onClose}>
      Close
    </button>
  );
  return (
    <Dialog title={`Revision ${number}`} wide onClose={onClose} footer={close}>
      <Fault error={found.error} what="Failed to load the revision." />
      {found.isPending && <Loading what="the revision" />}
      <Changes changes={found.data?.body.spec?.changes ?? []} />
    </Dialog>
  );
}

function RollbackDialog({ to, onDone, onClose }: { to: number | undefined; onDone: () => void; onClose: () => void }) {
  const [preview, setPreview] = useState<Rollback["status"]>();
  const at = collection(resources.rollback);
  const body = (spec: object) => ({ apiVersion: apiVersion(resources.rollback), kind: resources.rollback.kind, spec });
  const dry = async (signal: AbortSignal) => {
    const answer = await ask<Rollback>(at, {
      method: "POST",
      query: { dryRun: "All" },
      body: body({ toRevision: to }),
      signal,
      timeout: ROLLBACK_TIMEOUT,
    });
    setPreview(answer.body.status);
    return answer;
  };
  const act = async () => {
    if (!preview) throw new Error("The dry run has not finished.");
    // The server refuses the rollback if there is a newer change than the preview saw.
    const spec = { toRevision: preview.toRevision, fromRevision: preview.fromRevision };
    const answer = await ask(at, { method: "POST", body: body(spec), timeout: ROLLBACK_TIMEOUT });
    markRolledBack(preview.toRevision ?? 0);
    onDone();
    return answer;
  };
  const changes = preview?.changes ?? [];
  const isEmpty = preview !== undefined && changes.length === 0;
  return (
    <ActionDialog
      title={to === undefined ? "Undo the last change" : `Roll back to revision ${to}`}
      verb="Roll back"
      danger
      dryKey={["rollback", to]}
      dry={dry}
      act={act}
      done={`Rolled back to revision ${preview?.toRevision}`}
      disabled={isEmpty}
      onClose={onClose}
    >
      {isEmpty && <p className="quiet">Nothing to change.</p>}
      <Changes changes={changes} />
      <Warnings texts={preview?.skipped ?? []} />
    </ActionDialog>
  );
}
