// With 200 routes and 5,000 sessions, every list stays a few screens tall, and its search and pages reach every item.
import type { Socket } from "node:net";
import { type Page, expect, test } from "@playwright/test";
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
    { apiVersion: "guideway.dev/v1alpha1", kind: "Backend", metadata, spec: { endpoints: [{ ip, port: Number(endpointPort) }], healthCheck: { active: { type: "TCP", interval: "60s" } } } },
    { apiVersion, kind: "Gateway", metadata, spec: { gatewayClassName: "guideway", listeners: [{ name: "tcp", protocol: "TCP", port }] } },
    { apiVersion, kind: "TCPRoute", metadata, spec: { parentRefs: [{ name }], rules: [{ backendRefs: [{ group: "guideway.dev", kind: "Backend", name }] }] } },
  ];
}

async function populate(): Promise<void> {
  const host = demo.nodes[0]?.address ?? "";
  const { address } = await holder(host);
  const ports = await Promise.all(Array.from({ length: ROUTES }, () => freePort(host)));
  const manifests = ports.flatMap((port, index) => service(`app-${index + 1}`, port, address));
  demo.guideway(["apply", "-f", "-", "--wait"], manifests.map((manifest) => JSON.stringify(manifest)).join("\n---\n"));
  for (let client = 1; client <= CLIENTS; client += 1) {
    const length = client < CLIENTS ? EACH : SESSIONS - sockets.length;
    const node = demo.nodes[client % demo.nodes.length]?.address ?? "";
    sockets.push(...(await Promise.all(Array.from({ length }, () => hold(node, ports[0] ?? 0, `127.22.0.${client}`)))));
  }
}

async function expectBounded(page: Page, name: string): Promise<void> {
  await page.screenshot({ path: `test-results/pages/scale-${name}.png` });
  expect.soft(await page.evaluate(() => document.documentElement.scrollHeight), `height of ${name}`).toBeLessThan(MAX_HEIGHT_PX);
}

test("200 routes and 5,000 sessions", async ({ page }) => {
  await populate();
  await fromDist(page);
  await signIn(page, demo);
  const open = (place: string) => page.goto(`${demo.dashboard}#/${place}`);
  const main = page.locator("main");
  const names = main.getByText(/^(TCPRoute )?default\/app-\d+$/);
  await expect(main.getByText(`all ${ROUTES + 1} services`)).toBeVisible();
  await expectBounded(page, "overview");

  for (const [place, what] of Object.entries({ services: "services", gateways: "Gateways", health: "endpoints", tables: "tables", statistics: "routes" })) {
    await open(place);
    const pages = page.getByRole("group", { name: `Pages of ${what}` });
    await expect(pages).toContainText(/^1–\d+ of 20\d/);
    await expectBounded(page, place);
    const first = await names.first().innerText();
    await pages.getByRole("button", { name: "Next" }).click();
    await expect(names.first()).not.toHaveText(first);
    await main.getByRole("searchbox").fill("app-199");
    await expect(names).toHaveText([/default\/app-199/]);
  }

  await open("flow?search=app-199");
  await expect(page.getByRole("listitem", { name: "Route default/app-199" })).toBeVisible();
  await main.getByRole("searchbox").fill("");
  await expect(main.getByText("Not drawn")).toBeVisible();
  await expectBounded(page, "flow");

  await open("services/default/app-1");
  await expect(page.locator(".stat", { hasText: "Active sessions" })).toContainText("5,000");
  await expect(page.getByRole("table", { name: "Busiest clients" }).getByRole("link").first()).toHaveText(`127.22.0.${CLIENTS}`);
  await expectBounded(page, "service");

  await open("sessions?group=client");
  await expect(page.getByRole("group", { name: "Pages of groups" })).toContainText(`1–25 of ${CLIENTS}`);
  await expect(page.getByRole("table", { name: "Session groups" }).getByRole("link").first()).toHaveText(`127.22.0.${CLIENTS}`);
  await expectBounded(page, "groups");

  await open("sessions");
  await expect(page.getByTestId("total")).toHaveText("5,000 active sessions");
  expect(await page.locator(".sessions .session").count()).toBeLessThan(100);
  expect(await page.evaluate(sidewaysScrolling)).toEqual([]);
  const clipped = await page.locator(".sessions .line > *").evaluateAll((cells) => cells.filter((cell) => cell.scrollWidth > cell.clientWidth && cell.matches(".num, .head *")).map((cell) => cell.textContent));
  expect(clipped, "headings and numbers that are cut off").toEqual([]);
  await expectBounded(page, "sessions");
  await page.getByRole("searchbox", { name: "Search sessions" }).fill("127.22.0.7");
  await expect(page.getByTestId("total")).toHaveText(`${EACH} active sessions`);
});
