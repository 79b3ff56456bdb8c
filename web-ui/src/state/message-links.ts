// The server words its problems for a terminal. This finds the commands in a message, and the pages that show the same.
import { formatPlace } from "./route";

export type Piece = { text: string } | { code: string } | { text: string; href: string };

function pageOf(command: string, route: string | undefined): Piece | undefined {
  const link = (text: string, page: string, query: Record<string, string | undefined> = {}) => ({
    text,
    href: formatPlace([page], query),
  });
  const words = /^(?:guideway|kubectl) (.+)$/.exec(command)?.[1] ?? "";
  const argumentOf = (pattern: RegExp) => pattern.exec(words)?.[1];
  if (words === "get endpointhealths") return link("the Health page", "health", { search: route });
  if (words === "get sessiongroups")
    return link("the list of clients", "sessions", { group: "client", filter: route && `route=${route}` });
  if (words === "get sessions") return link("the Sessions page", "sessions", { filter: route && `route=${route}` });
  if (words === "get closedsessions") return link("the closed sessions", "closed", { route, show: "errors" });
  if (words === "stats") return link("the Statistics page", "statistics", { search: route });
  if (words === "get floatingaddresses" || words === "status") return link("the Cluster page", "cluster");
  if (words === "history") return link("the History page", "history");
  if (/^confirm \d+$/.test(words)) return link("Keep on the Overview", "");
  if (/^rollback --only \d+$/.test(words)) return link("Roll back on the Overview", "");
  const cidr = argumentOf(/^unban (\S+)$/);
  if (cidr) return link("the Bans page", "bans", { search: cidr });
  const backend = argumentOf(/^switchover backend\/(\S+)$/);
  return backend ? link("Switch over on its service’s page", "services", { search: backend }) : undefined;
}

/** Advice to use a flag or a parameter for which the dashboard has no control. The rest of each message has another remedy. */
const TERMINAL_ADVICE = [
  "\nTo apply it anyway, use --force, or the parameter ignoreProblems=true.",
  ", or use --force (the field force)",
  "; use resourceVersion=0 to read this node's local state",
];

/** Commands without a page, such as those to run on a node's or an endpoint's host, stay code. */
export function pieces(message: string, route?: string): Piece[] {
  return TERMINAL_ADVICE.reduce((text, advice) => text.replaceAll(advice, ""), message)
    .split(/`([^`]+)`/)
    .map((text, index) => (index % 2 === 0 ? { text } : (pageOf(text, route) ?? { code: text })));
}

/** A message for a tooltip or a toast, which cannot have links. */
export const plainText = (message = ""): string =>
  pieces(message)
    .map((piece) => ("code" in piece ? `\`${piece.code}\`` : piece.text))
    .join("");
