// A dialog that changes one object's spec, with a dry run as the user types.
import { useMutation, useQuery } from "@tanstack/react-query";
import { type ReactNode, useEffect, useState } from "react";
import type { Resource } from "../api/resources";
import type { Thing } from "../api/types";
import { EDITOR, apply, attempt, withSpec } from "../state/manifests";
import { Fault } from "./basics";
import { ConfirmWithin } from "./confirm-within";
import { Dialog } from "./dialog";
import { Preview } from "./preview";
import { reportWrite } from "./report";

const DEBOUNCE_MS = 400;

export interface SpecEdit {
  resource: Resource;
  /** As it was when the dialog opened, so that a concurrent change is a conflict. */
  object: Thing;
  spec: object;
}

function plan({ resource, object, spec }: SpecEdit) {
  const { part, edited } = withSpec(resource, object, spec);
  return [[part], part.namespace ?? "", edited] satisfies [unknown, unknown, unknown];
}

interface EditDialogProps {
  title: string;
  verb: string;
  done: string;
  /** Undefined while the form is incomplete or unchanged. */
  edit: SpecEdit | undefined;
  onClose: () => void;
  children: ReactNode;
}

export function EditDialog({ title, verb, done, edit, onClose, children }: EditDialogProps) {
  const typed = JSON.stringify(edit ?? null);
  const [settled, setSettled] = useState(typed);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  useEffect(() => {
    const timer = setTimeout(() => setSettled(typed), DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [typed]);
  const id = ["edit", settled, confirmWithin];
  const planned = () => plan(JSON.parse(settled) as SpecEdit);
  const write = useMutation({
    mutationFn: () => apply(...planned(), { ...EDITOR, confirmWithin }),
    onSuccess: (result) => reportWrite(done, result),
  });
  const tried = useQuery({
    queryKey: id,
    enabled: settled !== "null",
    gcTime: 0,
    retry: false,
    queryFn: ({ signal }) => attempt(...planned(), signal, { ...EDITOR, confirmWithin }),
  });
  const footer = (
    <>
      <button type="button" className="button" onClick={onClose}>
        Cancel
      </button>
      <button
        type="button"
        className={tried.data?.losses?.length ? "button danger" : "button primary"}
        disabled={settled !== typed || !tried.isSuccess || write.isPending}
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
      {tried.isSuccess && <Preview attempt={tried.data} id={id} />}
      {tried.isFetching && <span className="quiet pulse">Validating…</span>}
      <Fault error={tried.error} what="Dry run failed." />
      <Fault error={write.error} what="Failed to save." />
    </Dialog>
  );
}
