// Closes the sessions that match a filter. The API does that for one namespace at a time.
import type { WriteResult } from "../api/changes";
import { type Options, ask } from "../api/http";
import { collection, resources } from "../api/resources";
import type { List, SessionGroup } from "../api/types";

/** Without a namespace, in all that have such sessions. With a signal, it is a dry run. */
export async function closeSessions(
  namespace: string | undefined,
  fieldSelector: string,
  trying?: AbortSignal,
): Promise<WriteResult> {
  const options: Options = trying ? { signal: trying } : {};
  const found = namespace ? { namespaces: [namespace], warnings: [] } : await namespacesOf(fieldSelector, options);
  const warnings = found.namespaces.length > 0 ? [] : found.warnings;
  for (const one of found.namespaces) {
    const answer = await ask(collection(resources.session, one), {
      ...options,
      method: "DELETE",
      query: { fieldSelector, dryRun: trying && "All" },
    });
    warnings.push(...answer.warnings.map((text) => (namespace ? text : `${one}: ${text}`)));
  }
  const done =
    warnings.length > 0 ? "Some matching sessions may still be open" : "Sessions closed with the reason killed";
  return { warnings, done };
}

async function namespacesOf(fieldSelector: string, options: Options) {
  const { body, warnings } = await ask<List<SessionGroup>>(collection(resources.sessionGroup), {
    ...options,
    query: { fieldSelector, groupBy: "protocol" },
  });
  return { namespaces: [...new Set(body.items.map(({ metadata }) => metadata?.namespace ?? ""))], warnings };
}
