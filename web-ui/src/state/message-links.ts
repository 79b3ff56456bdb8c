// The server words its problems for a terminal. This finds the commands in a message, and the pages that show the same.
import { formatPlace } from "./route";

export type Piece = { text: string } | { code: string } | { text: string; href: string };

function pageOf(command: string, route: string | undefined): Piece | undefined {
  if (command.endsWith(" get endpointhealths")) return { text: "the Health page", href: formatPlace(["health"], { search: route }) };
  if (command.endsWith(" get sessiongroups")) return { text: "the list of clients", href: formatPlace(["sessions"], { group: "client", filter: route && `route=${route}` }) };
  if (command.endsWith(" get floatingaddresses") || command === "guideway status") return { text: "the Cluster page", href: "#/cluster" };
  if (command === "guideway history") return { text: "the History page", href: "#/history" };
  if (/^guideway confirm \d+$/.test(command)) return { text: "Keep on the Overview", href: "#/" };
  return undefined;
}

/** Commands without a page, such as those to run on an endpoint's host, stay code. */
export function pieces(message: string, route?: string): Piece[] {
  return message.split(/`([^`]+)`/).map((text, index) => (index % 2 === 0 ? { text } : (pageOf(text, route) ?? { code: text })));
}
