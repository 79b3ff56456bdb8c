// Results of changes that stay on every page until they are dismissed.
import { Store } from "./store";

/** The oldest notice is dropped beyond this. */
const MAX_NOTICES = 5;

export interface Notice {
  tone: "warn" | "bad";
  title: string;
  messages: string[];
  /** The revision to offer a rollback of. */
  revision?: number | undefined;
  /** A rollout that has failed, which a later change may correct. */
  failedRollout?: object | undefined;
}

export const notices = new Store<Notice[]>([]);

/** Rises with each known change, so that polled lists are refreshed at once. */
export const changeCount = new Store(0);

/** Revisions whose fate this tab already knows. */
export const confirmed = new Set<number>();
export const undone = new Set<number>();

export const markChanged = (): void => changeCount.set(changeCount.get() + 1);

export const dismiss = (notice: Notice): void => notices.set(notices.get().filter((other) => other !== notice));

/** Returns a function that dismisses the notice. */
export function notify(notice: Notice): () => void {
  notices.set([notice, ...notices.get()].slice(0, MAX_NOTICES));
  return () => dismiss(notice);
}

export function markUndone(revision: number): void {
  undone.add(revision);
  notices.set(notices.get().filter((notice) => notice.revision !== revision));
  markChanged();
}

/** The cluster is back at a revision, so the results of the later ones no longer hold. */
export function markRolledBack(to: number): void {
  for (const { revision = 0 } of notices.get()) if (revision > to) markUndone(revision);
  markChanged();
}
