// With 200 routes and 5,000 sessions, every list stays a few screens tall, and its search and pages reach every item.
import type { Socket } from "node:net";
import { type Locator, type Page, expect, test } from "@playwright/test";
import { type Demo, fromDist, signIn, startDemo } from "./demo";
import { sidewaysScrolling } from "./layout";
import { freePort, hold, holder } from "./tcp";

const ROUTES = 200;
const CLIENTS = 100;
/** Sessions of each client. The last one has the rest of the 5,000. */
const EACH = 49;
const SESSIONS = 5_000;
const MAX_HEIGHT_PX = 4_000;

let demo: Demo;
const sockets: Socket[] = [];

const yamlOf = (manifests: object[]): string => manifests.map((manifest) => JSON.stringify(manifest)).join("\n---\n");

test.beforeAll(async () => {
  test.setTimeout(180_000);
  demo = await startDemo({ traffic: false });
});

test.afterAll(async () => {
  for (const socket of sockets) socket.destroy();
  await demo?.stop();
});

function service(name: string, port: number, endpoint: string): object[] {
  const [ip, endpointPort] = endpoint.split(":");
  const metadata = { name, namespace: "default" };
  const apiVersion = "gateway.networking.k8s.io/v1";
  return [
    {
      apiVersion: "guideway.dev/v1alpha1",
      kind: "Backend",
      metadata,
      spec: {
        endpoints: [{ ip, port: Number(endpointPort) }],
        healthCheck: { active: { type: "TCP", interval: "60s" } },
      },
    },
    {
      apiVersion,
      kind: "Gateway",
      metadata,
      spec: { gatewayClassName: "guideway", listeners: [{ name: "tcp", protocol: "TCP", port }] },
    },
    {
      apiVersion: "guideway.dev/v1alpha1",
      kind: "BackendTrafficPolicy",
      metadata,
      spec: {
        targetRefs: [{ group: "gateway.networking.k8s.io", kind: "TCPRoute", name }],
        timeout: { tcp: { idleTimeout: "2h" } },
      },
    },
    {
      apiVersion,
      kind: "TCPRoute",
      metadata,
      spec: { parentRefs: [{ name }], rules: [{ backendRefs: [{ group: "guideway.dev", kind: "Backend", name }] }] },
    },
  ];
}

async function populate(): Promise<void> {
  const host = demo.nodes[0]?.address ?? "";
  const endpoint = await holder(host);
  const ports = await Promise.all(Array.from({ length: ROUTES }, () => freePort(host)));
  const manifests = ports.flatMap((port, index) => service(`app-${index + 1}`, port, endpoint.address));
  demo.guideway(["apply", "-f", "-", "--wait"], yamlOf(manifests));
  for (let client = 1; client <= CLIENTS; client += 1) {
    const length = client < CLIENTS ? EACH : SESSIONS - sockets.length;
    const node = demo.nodes[client % demo.nodes.length]?.address ?? "";
    sockets.push(...(await Promise.all(Array.from({ length }, () => hold(node, ports[0] ?? 0, `127.22.0.${client}`)))));
    // Node accepts one connection in each turn of its event loop. Without this wait its accept queue overflows, and connects time out.
    await expect.poll(() => endpoint.open.size, { intervals: [5] }).toBeGreaterThanOrEqual(sockets.length);
  }
}

const open = (page: Page, place: string) => page.goto(`${demo.dashboard}#/${place}`);

async function expectBounded(page: Page, name: string): Promise<void> {
  await page.screenshot({ path: `test-results/pages/scale-${name}.png` });
  expect
    .soft(await page.evaluate(() => document.documentElement.scrollHeight), `height of ${name}`)
    .toBeLessThan(MAX_HEIGHT_PX);
}

/** Checks that the list `what` has a second page with other `items`. */
async function expectPages(within: Locator, what: string, items: Locator, total = /[\d,]+/): Promise<void> {
  const pages = within.getByRole("group", { name: `Pages of ${what}` });
  await expect(pages).toContainText(new RegExp(`^1–\\d+ of ${total.source}`));
  const first = await items.allTextContents();
  expect(first, what).not.toEqual([]);
  await pages.getByRole("button", { name: "Next" }).click();
  await expect(pages).not.toContainText(/^1–/);
  await expect(items).not.toHaveText(first);
}

async function checkRouteLists(page: Page): Promise<void> {
  const main = page.locator("main");
  const names = main.getByText(/^(TCPRoute )?default\/app-\d+$/);
  const lists = {
    services: "services",
    gateways: "Gateways",
    health: "endpoints",
    tables: "tables",
    statistics: "routes",
    flow: "routes and listeners",
    policies: "backendtrafficpolicies",
  };
  for (const [place, what] of Object.entries(lists)) {
    await open(page, place);
    await expectPages(main, what, names, /20\d/);
    await expectBounded(page, place);
    await main.getByRole("searchbox").fill("app-199");
    await expect(names).toHaveText([/default\/app-199/]);
  }
}

async function checkSessionLists(page: Page): Promise<void> {
  const main = page.locator("main");
  await open(page, "services/default/app-1");
  await expect(page.locator(".stat", { hasText: "Active sessions" })).toContainText("5,000");
  const clients = page.getByRole("table", { name: "Busiest clients" }).getByRole("link");
  await expect(clients.first()).toHaveText(`127.22.0.${CLIENTS}`);
  await expectBounded(page, "service");
  await expectPages(main, "clients", clients, /100/);
  await page.getByRole("searchbox", { name: "Search clients" }).fill("127.22.0.77");
  await expect(clients).toHaveText(["127.22.0.77"]);

  await open(page, "sessions?group=client");
  const groups = page.getByRole("table", { name: "Session groups" }).getByRole("link");
  await expect(groups.first()).toHaveText(`127.22.0.${CLIENTS}`);
  await expectBounded(page, "groups");
  await expectPages(main, "groups", groups, /100/);
  await page.getByRole("searchbox", { name: "Search sessions" }).fill("127.22.0.77");
  await expect(groups).toHaveText(["127.22.0.77"]);

  await open(page, "sessions");
  await expect(page.getByTestId("total")).toHaveText("5,000 active sessions");
  expect(await page.locator(".sessions .session").count()).toBeLessThan(100);
  expect(await page.evaluate(sidewaysScrolling)).toEqual([]);
  const clipped = await page
    .locator(".sessions .line > *")
    .evaluateAll((cells) =>
      cells
        .filter((cell) => cell.scrollWidth > cell.clientWidth && cell.matches(".num, .head *"))
        .map((cell) => cell.textContent),
    );
  expect(clipped, "headings and numbers that are cut off").toEqual([]);
  await expectBounded(page, "sessions");
  // This table loads its next page when it is scrolled to the end. The heading is row 1.
  const lastRow = (table: Element) => {
    table.scrollTop = table.scrollHeight;
    return Number([...table.querySelectorAll(".session")].at(-1)?.getAttribute("aria-rowindex"));
  };
  await expect.poll(() => page.locator(".sessions").evaluate(lastRow), { intervals: [100] }).toBe(SESSIONS + 1);
  await page.getByRole("searchbox", { name: "Search sessions" }).fill("127.22.0.7");
  await expect(page.getByTestId("total")).toHaveText(`${EACH} active sessions`);

  for (const socket of sockets) socket.end();
  await expect(page.getByTestId("total")).toHaveText("0 active sessions");
  await open(page, "closed");
  const closed = page.getByRole("table", { name: "Closed sessions" }).getByText(/^127\.22\.0\.\d+:\d+$/);
  await page.getByRole("button", { name: "Show more" }).click();
  await expectPages(main, "closed sessions", closed, /1,000/);
  await expectBounded(page, "closed");
  const client = (await closed.first().innerText()).replace(/:\d+$/, "");
  await page.getByLabel("Client", { exact: true }).fill(client);
  await page.getByRole("button", { name: "Search" }).click();
  await expect(closed.filter({ hasNotText: `${client}:` })).toHaveCount(0);
  await expect(closed.first()).toBeVisible();
}

async function checkActivityLists(page: Page): Promise<void> {
  const main = page.locator("main");
  await open(page, "events");
  const events = main.locator(".timeline li");
  await expectPages(main, "events", events);
  await expectBounded(page, "events");
  await main.getByRole("searchbox").fill("app-199");
  await expect(events.filter({ hasNotText: "app-199" })).toHaveCount(0);
  await expect(events.first()).toBeVisible();

  await open(page, "audit");
  const records = main.locator("tbody tr");
  await expectPages(main, "records", records);
  await expectBounded(page, "audit");
  await page.getByLabel("Object").fill("app-199");
  await expect(records.filter({ hasNotText: "app-199" })).toHaveCount(0);
  await expect(records.first()).toBeVisible();

  await open(page, "history");
  await main.getByRole("searchbox").fill("app-199");
  await page.getByRole("button", { name: /^Diff of revision/ }).click();
  const dialog = page.getByRole("dialog");
  await expectPages(dialog, "objects", dialog.locator("strong"), /800/);
  await dialog.getByRole("searchbox").fill("Gateway app-199");
  await expect(dialog.locator("strong")).toHaveText(["Gateway default/app-199"]);
  await dialog.getByRole("button", { name: "Close" }).click();
}

/** Without its Backend, each route has a problem of its own. */
async function checkProblemList(page: Page): Promise<void> {
  const deletions = Array.from({ length: ROUTES }, (_, index) => ({
    apiVersion: "guideway.dev/v1alpha1",
    kind: "Backend",
    metadata: { name: `app-${index + 1}` },
  }));
  demo.kubectl(
    ["create", "--validate=false", "-n", "default", "-f", "-"],
    JSON.stringify({
      apiVersion: "guideway.dev/v1alpha1",
      kind: "ChangeSet",
      metadata: { name: "scale" },
      spec: { deletions },
    }),
  );
  await open(page, "");
  const problems = page.getByRole("list", { name: "Problems" }).getByRole("listitem");
  await expectPages(page.locator("main"), "problems", problems, /\d{3}/);
  await expectBounded(page, "problems");
  await page.getByRole("searchbox", { name: "Search problems" }).fill("app-199");
  await expect(problems.first()).toContainText("app-199");
}

async function checkPreview(page: Page): Promise<void> {
  await open(page, "apply");
  const manifests = Array.from({ length: 12 }, (_, index) => ({
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: { name: `note-${index + 1}` },
  }));
  await page.getByLabel("Manifests, as YAML").fill(yamlOf(manifests));
  const names = page.locator("main strong").filter({ hasText: /^ConfigMap/ });
  await expectPages(page.locator("main"), "objects", names, /12/);
  await page.getByRole("searchbox", { name: "Search objects" }).fill("note-3");
  await expect(names).toHaveText(["ConfigMap default/note-3"]);
}

test("200 routes and 5,000 sessions", async ({ page }) => {
  await populate();
  await fromDist(page);
  await signIn(page, demo);
  await expect(page.locator("main").getByText(`all ${ROUTES + 1} services`)).toBeVisible();
  await expectBounded(page, "overview");
  for (const check of [checkRouteLists, checkSessionLists, checkActivityLists, checkPreview, checkProblemList])
    await test.step(check.name, () => check(page));
});
