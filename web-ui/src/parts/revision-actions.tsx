// Confirms or undoes one revision.
import { useMutation } from "@tanstack/react-query";
import { confirmRevision, dryRun, undoRevision } from "../api/changes";
import type { Options } from "../api/http";
import { plainText } from "../state/message-links";
import { confirmed, markChanged, markUndone } from "../state/notices";
import { Store, useStore } from "../state/store";
import { ActionDialog } from "./dialog";
import { say } from "./toast";

/** The revision in the dialog, which must outlive the banner that opened it. */
const undoing = new Store<number | undefined>(undefined);

export const askToUndo = (revision: number | undefined): void => undoing.set(revision);

export function ConfirmButton({ revision, verb = "Confirm" }: { revision: number; verb?: string }) {
  const { mutate, isPending, isSuccess } = useMutation({
    mutationFn: () => confirmRevision(revision),
    onSuccess: () => {
      confirmed.add(revision);
      say(`Revision ${revision} confirmed`);
    },
    onError: (error) => say(`Failed to confirm revision ${revision}: ${plainText(error.message)}`, "bad", 30_000),
    onSettled: markChanged,
  });
  return (
    <button
      type="button"
      className="button primary"
      disabled={isPending || isSuccess}
      onClick={({ detail }) => detail < 2 && mutate()}
      aria-label={`${verb} revision ${revision}`}
    >
      {verb}
    </button>
  );
}

export function UndoButton({ revision }: { revision: number }) {
  return (
    <button
      type="button"
      className="button"
      onClick={() => undoing.set(revision)}
      aria-label={`Roll back revision ${revision}`}
    >
      Roll back
    </button>
  );
}

export function UndoDialog() {
  const revision = useStore(undoing);
  if (revision === undefined) return null;
  const undo = async (options?: Options) => {
    const { body, warnings } = await undoRevision(revision, options);
    return { warnings: [...new Set([...warnings, ...(body.status?.skipped ?? [])])] };
  };
  const act = async () => {
    const result = await undo();
    markUndone(revision);
    return result;
  };
  return (
    <ActionDialog
      title={`Roll back revision ${revision}`}
      verb="Roll back"
      danger
      dryKey={["undo", revision]}
      dry={(signal) => undo(dryRun(signal))}
      act={act}
      done={`Revision ${revision} rolled back`}
      onClose={() => undoing.set(undefined)}
    >
      <p>Restores the objects that this revision changed. Other objects stay as they are.</p>
    </ActionDialog>
  );
}
