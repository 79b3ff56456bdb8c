// The objects of one resource, live: listed once, then followed by a watch for as long as somebody looks.
import { ApiError, OWN_STATE, ask } from "../api/http";
import { type Resource, apiVersion, collection as pathOf } from "../api/resources";
import type { List, Thing } from "../api/types";
import { Expired, watch } from "../api/watch";
import { Lookers } from "./lookers";
import { Store } from "./store";

export interface Objects<T> {
  items: T[];
  /** `loading` until the first list; `behind` while the watch is down and the items may be old. */
  state: "loading" | "live" | "behind" | "refused";
  error?: Error;
}

/** Objects of one page of a list. */
const PAGE = 1000;
/** Time after which a refusal is asked about again: rights change. */
const AFTER_REFUSAL = 15_000;
const AFTER_FAILURE = 1_000;
/** Time between the end of a watch and the next, whatever ended it. */
const BETWEEN = 1_000;
/** Time in which several changes are drawn at once. */
const TOGETHER = 80;

/** Tells objects of one resource apart. */
export const keyOf = (thing: Thing): string => `${thing.metadata?.namespace ?? ""}/${thing.metadata?.name ?? ""}`;

export class Collection<T extends Thing> {
  readonly store = new Store<Objects<T>>({ items: [], state: "loading" });
  readonly #lookers = new Lookers(
    (signal) => this.#follow(signal),
    // A form that opens later must not start from objects that are no longer watched.
    () => {
      this.#objects = new Map();
      this.#draw("loading");
    },
  );
  #objects = new Map<string, T>();
  #drawing: ReturnType<typeof setTimeout> | undefined;
  #latest: Pick<Objects<T>, "state" | "error"> = { state: "loading" };

  constructor(
    readonly resource: Resource,
    readonly namespace: string | undefined,
  ) {}

  look = (listener: () => void): (() => void) => this.#lookers.look(this.store, listener);

  async #follow(signal: AbortSignal): Promise<void> {
    let version: string | undefined;
    while (!signal.aborted) {
      let pause = BETWEEN;
      try {
        version ??= await this.#list(signal);
        const query = { resourceVersion: version };
        for await (const events of watch<T>(pathOf(this.resource, this.namespace), { query }, signal)) {
          for (const { type, object } of events) {
            version = object.metadata?.resourceVersion ?? version;
            if (type === "DELETED") this.#objects.delete(keyOf(object));
            else if (type !== "BOOKMARK") this.#objects.set(keyOf(object), object);
          }
          this.#draw("live");
        }
      } catch (error) {
        if (signal.aborted) return;
        // A list says at once that all is well again; a watch may have nothing to tell for a long time.
        version = undefined;
        if (!(error instanceof Expired)) {
          const refused = error instanceof ApiError && error.code === 403;
          if (refused) this.#objects.clear();
          this.#draw(refused ? "refused" : "behind", error instanceof Error ? error : new Error(String(error)));
          pause = refused ? AFTER_REFUSAL : AFTER_FAILURE;
        }
      }
      await new Promise((resume) => setTimeout(resume, pause));
    }
  }

  async #list(signal: AbortSignal): Promise<string> {
    const found = new Map<string, T>();
    let next: string | undefined;
    let version = "0";
    do {
      const query = { limit: PAGE, continue: next, ...(next ? {} : OWN_STATE) };
      const { body } = await ask<List<T>>(pathOf(this.resource, this.namespace), { query, signal });
      // Items of a list do not say what they are.
      for (const item of body.items) found.set(keyOf(item), { apiVersion: apiVersion(this.resource), kind: this.resource.kind, ...item });
      version = body.metadata?.resourceVersion ?? version;
      next = body.metadata?.continue || undefined;
    } while (next);
    this.#objects = found;
    this.#draw("live");
    return version;
  }

  #draw(state: Objects<T>["state"], error?: Error): void {
    this.#latest = { state, ...(error ? { error } : {}) };
    const draw = () => {
      this.#drawing = undefined;
      const { state, error } = this.#latest;
      const items = [...this.#objects.values()].sort((one, other) => keyOf(one).localeCompare(keyOf(other)));
      this.store.set({ items, state, ...(error ? { error } : {}) });
    };
    if (this.store.get().state === "loading") draw();
    else this.#drawing ??= setTimeout(draw, TOGETHER);
  }
}
