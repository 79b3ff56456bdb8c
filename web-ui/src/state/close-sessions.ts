// Closes the sessions that match a filter. The API does that for one namespace at a time.
import type { WriteResult } from "../api/changes";
import { type Options, ask } from "../api/http";
import { collection, resources } from "../api/resources";
import type { List, Session } from "../api/types";

const PAGE = 1000;

/** Without a namespace, in all that have such sessions. With a signal, it is a dry run. */
export async function closeSessions(
  namespace: string | undefined,
  fieldSelector: string,
  trying?: AbortSignal,
): Promise<WriteResult> {
  const options: Options = trying ? { signal: trying } : {};
  const warnings: string[] = [];
  for (const one of namespace ? [namespace] : await namespacesOf(fieldSelector, options)) {
    const answer = await ask(collection(resources.session, one), {
      ...options,
      method: "DELETE",
      query: { fieldSelector, dryRun: trying && "All" },
    });
    warnings.push(...answer.warnings.map((text) => (namespace ? text : `${one}: ${text}`)));
  }
  return { warnings };
}

async function namespacesOf(fieldSelector: string, options: Options): Promise<string[]> {
  const found: string[] = [];
  for (;;) {
    const rest = [fieldSelector, ...found.map((name) => `metadata.namespace!=${name}`)].join(",");
    const { body } = await ask<List<Session>>(collection(resources.session), {
      ...options,
      query: { fieldSelector: rest, limit: PAGE, sortBy: "age" },
    });
    found.push(...new Set(body.items.map(({ metadata }) => metadata?.namespace ?? "")));
    if (!body.metadata?.continue) return found;
  }
}
