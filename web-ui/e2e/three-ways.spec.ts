// One routine, done with the command line, with curl and in the browser as the manual says, gives the same export and the same problems.
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Page, expect, test } from "@playwright/test";
import { type Demo, binary, signIn, startDemo } from "./demo";
import { fetchTcp, freePort, greeter, portOf } from "./tcp";

interface Routine {
  create(): Promise<unknown> | string;
  add(): Promise<unknown> | string;
  /** Each problem as its reason and kind. */
  problems(): Promise<string[]> | string[];
  remove(): Promise<unknown> | string;
}

interface Problem {
  reason: string;
  object: { kind: string };
}

const named = (problems: Problem[]): string[] => problems.map(({ reason, object }) => `${reason} · ${object.kind}`);

let demo: Demo;
let directory: string;

test.beforeAll(async () => {
  test.setTimeout(180_000);
  directory = mkdtempSync(join(tmpdir(), "guideway-curl-"));
  demo = await startDemo({ traffic: false });
});

test.afterAll(async () => {
  await demo?.stop();
  rmSync(directory, { recursive: true, force: true });
});

function withCommands(port: number, first: string, second: string): Routine {
  return {
    create: () => demo.guideway(["expose", "db", "--port", `${port}`, "--to", first]),
    add: () => demo.guideway(["expose", "db", "--add", second, "--no-wait"]),
    problems: () =>
      named((JSON.parse(demo.guideway(["status", "--check", "-o", "json"])) as { allProblems: Problem[] }).allProblems),
    remove: () => demo.guideway(["delete", "exposedservice", "db"]),
  };
}

function withCurl(port: number, first: string, second: string): Routine {
  const guide = readFileSync(new URL("../../docs/start/rest-api.md", import.meta.url), "utf8");
  const [token = "", setup = "", create = "", , add = "", problems = "", ...later] = [
    ...guide.matchAll(/```bash\n(.*?)```/gs),
  ].map((block) => block[1]);
  const env = {
    ...process.env,
    BINARY: binary,
    KUBECONFIG: demo.kubeconfig,
    PORT: `${port}`,
    SERVER: first,
    SECOND_SERVER: second,
  };
  const run = (block: string) =>
    execFileSync("bash", ["-euo", "pipefail", "-c", `guideway() { "$BINARY" "$@"; }\n${setup}${block}`], {
      cwd: directory,
      env,
      encoding: "utf8",
    });
  run(token);
  return {
    create: () => run(create),
    add: () => run(add),
    problems: () => named((JSON.parse(run(problems)) as { items: Problem[] }).items),
    remove: () => run(later.at(-1) ?? ""),
  };
}

function inBrowser(page: Page, port: number, first: string, second: string): Routine {
  const follow = (name: string) => page.getByRole("link", { name, exact: true }).click();
  const submit = async (fields: Record<string, string>) => {
    await follow("Services");
    await follow("Add a service");
    for (const [label, value] of Object.entries(fields)) await page.getByLabel(label, { exact: true }).fill(value);
    await page.getByRole("button", { name: "Expose", exact: true }).click();
    await expect(page.getByRole("heading", { name: "default/db", exact: true })).toBeVisible();
  };
  return {
    create: () => submit({ Name: "db", Port: `${port}`, Endpoints: first }),
    add: () => submit({ Name: "db", Endpoints: `${first}\n${second}` }),
    async problems() {
      await follow("Overview");
      const rows = await page.getByRole("list", { name: "Problems" }).getByRole("listitem").allInnerTexts();
      return rows.map((text) => /^\w+ · \w+/.exec(text)?.[0] ?? text);
    },
    async remove() {
      await follow("Services");
      await follow("default/db");
      await page.getByRole("button", { name: "Delete service db" }).click();
      await page.getByRole("dialog").getByRole("button", { name: "Delete", exact: true }).click();
      await expect(page.getByRole("dialog")).toBeHidden();
    },
  };
}

test("the command line, curl and the browser give the same export and the same problems", async ({ page }) => {
  const host = demo.nodes[0]?.address ?? "";
  const [port, first, dead] = [
    await freePort(host),
    `${host}:${portOf(await greeter(host))}`,
    `${host}:${await freePort(host)}`,
  ];
  await signIn(page, demo);
  // The REST guide gives the servers these names.
  const servers = [`db-1=${first}`, `db-2=${dead}`] as const;
  const ways = [withCommands(port, ...servers), withCurl(port, first, dead), inBrowser(page, port, ...servers)];
  const before = demo.guideway(["export"]);
  const exports = new Set<string>();
  for (const way of ways) {
    await way.create();
    await expect.poll(() => fetchTcp(host, port)).toBe("hello");
    await way.add();
    await expect.poll(() => way.problems(), { timeout: 30_000 }).toEqual(["EndpointDown · Endpoint"]);
    exports.add(demo.guideway(["export"]));
    await way.remove();
    expect(demo.guideway(["export"])).toBe(before);
    // The service had traffic, so its removal is a problem until it is confirmed.
    for (const { revision } of (
      JSON.parse(demo.guideway(["get", "problems", "-o", "json"])) as { items: { revision?: number }[] }
    ).items) {
      if (revision) demo.guideway(["confirm", `${revision}`]);
    }
  }
  expect([...exports]).toEqual([expect.stringContaining(`db-2=${dead}`)]);
});
