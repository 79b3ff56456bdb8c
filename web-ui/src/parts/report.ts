// Reports a write and then its rollout: a toast if all is well, and otherwise a notice that stays.
import type { WriteResult } from "../api/changes";
import { dismiss, markChanged, notices, notify, undone } from "../state/notices";
import { awaitRollout } from "../state/rollout";
import { say } from "./toast";

/** Longer than any wait for a rollout, whose result replaces the toast. */
const PROGRESS_TOAST_MS = 300_000;

const ENDINGS = {
  Progressing: ". Waiting for the nodes…",
  Complete: ". The change is in effect on all live nodes.",
  Failed: ", but the rollout failed.",
  Unverified: ", but the rollout could not be verified.",
};

/** `done` says what was written, such as "Backend web deleted". */
export function reportWrite(done: string, { warnings, losses = [], revision, rollout }: WriteResult): void {
  const show = (phase?: keyof typeof ENDINGS, details: string[] = []) => {
    markChanged();
    const title = done + (losses.length > 0 ? ", and this stops traffic." : phase ? ENDINGS[phase] : "");
    const messages = [...new Set([...losses, ...details, ...warnings])];
    if (losses.length > 0 || phase === "Failed")
      return notify({
        tone: "bad",
        title,
        messages,
        revision,
        failedRollout: phase === "Failed" ? rollout : undefined,
      });
    if (messages.length > 0 || phase === "Unverified") return notify({ tone: "warn", title, messages, revision });
    return phase === "Progressing" ? say(title, "info", PROGRESS_TOAST_MS) : say(title);
  };
  const hide = show(rollout && "Progressing");
  if (!rollout) return;
  void awaitRollout(rollout).then(({ phase, messages }) => {
    if (phase === "Complete") dismissCorrected();
    // The notice of the losses needs no update.
    if (losses.length > 0 && phase === "Complete") return markChanged();
    hide();
    if (revision === undefined || !undone.has(revision)) show(phase, messages);
  });
}

function dismissCorrected(): void {
  for (const notice of notices.get()) {
    if (notice.failedRollout)
      void awaitRollout(notice.failedRollout).then(({ phase }) => phase === "Complete" && dismiss(notice));
  }
}
