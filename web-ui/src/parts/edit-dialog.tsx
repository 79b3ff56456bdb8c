// A dialog that changes the spec of a service or of a plain object, with a dry run as the user types.
import { useMutation, useQuery } from "@tanstack/react-query";
import { type ReactNode, useEffect, useState } from "react";
import type { WriteResult } from "../api/changes";
import type { ExposedService } from "../api/types";
import { type Attempt, EDITOR, type SpecEdit, apply, attempt, withSpec } from "../state/manifests";
import { Outdated, type ServiceEdit, previewService, writeService } from "../state/service-edit";
import { Fault } from "./basics";
import { ConfirmWithin } from "./confirm-within";
import { Dialog } from "./dialog";
import { OutdatedNotice } from "./outdated";
import { Preview } from "./preview";
import { reportWrite } from "./report";

const DEBOUNCE_MS = 400;

type Edit = SpecEdit | ServiceEdit;

function plan({ resource, object, spec }: SpecEdit) {
  const { part, edited } = withSpec(resource, object, spec);
  return [[part], part.namespace ?? "", edited] satisfies [unknown, unknown, unknown];
}

function preview(edit: Edit, confirmWithin: string | undefined, signal: AbortSignal): Promise<Attempt> {
  if ("resource" in edit) return attempt(...plan(edit), signal, { ...EDITOR, confirmWithin });
  return previewService(edit, signal);
}

function save(edit: Edit, confirmWithin: string | undefined): Promise<WriteResult> {
  if ("resource" in edit) return apply(...plan(edit), { ...EDITOR, confirmWithin });
  return writeService(edit, { query: { confirmWithin } });
}

interface EditDialogProps {
  title: string;
  verb: string;
  done: string;
  /** Undefined while the form is incomplete or unchanged. */
  edit: Edit | undefined;
  /** The user continues from a newer version of the service. */
  onRebase?: (current: ExposedService) => void;
  onClose: () => void;
  children: ReactNode;
}

export function EditDialog({ title, verb, done, edit, onRebase, onClose, children }: EditDialogProps) {
  const typed = JSON.stringify(edit ?? null);
  const [settled, setSettled] = useState(typed);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  useEffect(() => {
    const timer = setTimeout(() => setSettled(typed), DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [typed]);
  const id = ["edit", settled, confirmWithin];
  const settledEdit = () => JSON.parse(settled) as Edit;
  const write = useMutation({
    mutationFn: () => save(settledEdit(), confirmWithin),
    onSuccess: (result) => reportWrite(done, result),
  });
  const tried = useQuery({
    queryKey: id,
    enabled: settled !== "null",
    gcTime: 0,
    retry: false,
    queryFn: ({ signal }) => preview(settledEdit(), confirmWithin, signal),
  });
  const outdated = [tried.error, write.error].find((error) => error instanceof Outdated);
  const continueFrom = (current: ExposedService) => {
    write.reset();
    // The dry run of the old version ends now, and that of the new one starts after the usual pause.
    setSettled("null");
    onRebase?.(current);
  };
  const footer = (
    <>
      <button type="button" className="button" onClick={onClose}>
        Cancel
      </button>
      <button
        type="button"
        className={tried.data?.losses?.length ? "button danger" : "button primary"}
        disabled={settled !== typed || !tried.isSuccess || write.isPending || outdated !== undefined}
        onClick={() => write.mutate(undefined, { onSuccess: onClose })}
      >
        {write.isPending ? "Saving…" : verb}
      </button>
    </>
  );
  return (
    <Dialog wide title={title} onClose={onClose} footer={footer}>
      {children}
      <ConfirmWithin value={confirmWithin} onChange={setConfirmWithin} replaces={tried.data?.replaces} />
      {outdated ? (
        <OutdatedNotice error={outdated} onRebase={continueFrom} />
      ) : (
        <>
          {tried.isSuccess && <Preview attempt={tried.data} id={id} />}
          {tried.isFetching && <span className="quiet pulse">Validating…</span>}
          <Fault error={tried.error} what="Dry run failed." />
          <Fault error={write.error} what="Failed to save." />
        </>
      )}
    </Dialog>
  );
}
