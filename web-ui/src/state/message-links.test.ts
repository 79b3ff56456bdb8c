import { expect, it } from "vitest";
import { pieces, plainText } from "./message-links";

it("links a command to the page of the same route", () => {
  expect(pieces("down; `guideway get endpointhealths` has the errors", "shop/web")).toEqual([
    { text: "down; " },
    { text: "the Health page", href: "#/health?search=shop%2Fweb" },
    { text: " has the errors" },
  ]);
});

it("keeps other commands as code, and a lone backtick as text", () => {
  expect(pieces("`ss -ltn` and `more")).toEqual([{ text: "" }, { code: "ss -ltn" }, { text: " and `more" }]);
});

it.each([
  [
    "undo it with `guideway rollback --only 7`, or accept it with `guideway confirm 7`",
    "undo it with Roll back on the Overview, or accept it with Keep on the Overview",
    ["#/", "#/"],
  ],
  [
    "first use `guideway confirm 7` or `guideway rollback --only 7`",
    "first use Keep on the Overview or Roll back on the Overview",
    ["#/", "#/"],
  ],
  ["lift it using `guideway unban ::/0`", "lift it using the Bans page", ["#/bans?search=%3A%3A%2F0"]],
  [
    "`guideway stats` and `guideway get closedsessions` show the errors",
    "the Statistics page and the closed sessions show the errors",
    ["#/statistics?search=shop%2Fweb", "#/closed?route=shop%2Fweb&show=errors"],
  ],
  [
    "to change the writer now, use `guideway switchover backend/db`",
    "to change the writer now, use Switch over on its service’s page",
    ["#/services?search=db"],
  ],
  [
    "`kubectl get sessions` with a field selector",
    "the Sessions page with a field selector",
    ["#/sessions?filter=route%3Dshop%2Fweb"],
  ],
  ["see `kubectl get floatingaddresses`", "see the Cluster page", ["#/cluster"]],
  ["`guideway history` shows whether", "the History page shows whether", ["#/history"]],
])("words %j for the dashboard", (message, text, links) => {
  expect(plainText(message)).toBe(text);
  expect(pieces(message, "shop/web").flatMap((piece) => ("href" in piece ? piece.href : []))).toEqual(links);
});

it.each([
  "guideway endpoint-config",
  "guideway check-host",
  "guideway recover --help",
  "guideway bgp-config",
  "systemctl status",
])("keeps %s, which runs on a host", (code) => {
  expect(pieces(`run \`${code}\``)).toContainEqual({ code });
});
