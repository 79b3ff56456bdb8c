// A week's routine, done with the pages' links and forms alone: no URL, YAML or command. Real clients check each step.
import { type Page, expect, test } from "@playwright/test";
import { violationsInBothThemes } from "./accessibility";
import { type Demo, fromDist, signIn, startDemo } from "./demo";
import { fetchTcp, freePort, greeter, hold, holder, portOf } from "./tcp";

let demo: Demo;
let host: string;

test.beforeAll(async () => {
  test.setTimeout(180_000);
  demo = await startDemo({ traffic: false });
  host = demo.nodes[0]?.address ?? "";
});

test.afterAll(async () => {
  await demo?.stop();
});

test.beforeEach(({ page }) => fromDist(page));

const follow = (page: Page, name: string) => page.getByRole("link", { name, exact: true }).click();
const press = (page: Page, name: string) => page.getByRole("button", { name, exact: true }).click();
const server = async (greeting: string) => `${host}:${portOf(await greeter(host, greeting))}`;
const endpointRow = (page: Page, endpoint: string) =>
  page.getByRole("table", { name: "Endpoints" }).getByRole("row", { name: endpoint });

async function submit(page: Page, name: string): Promise<void> {
  await page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
  await expect(page.getByRole("dialog")).toBeHidden();
}

/** The distinct greetings that 40 connections get. */
async function greetings(port: number): Promise<string[]> {
  return [...new Set(await Promise.all(Array.from({ length: 40 }, () => fetchTcp(host, port))))].sort();
}

async function addService(page: Page, name: string, endpoints: string[]): Promise<number> {
  const port = await freePort(host);
  await follow(page, "Services");
  await follow(page, "Add a service");
  await page.getByLabel("Name", { exact: true }).fill(name);
  await page.getByLabel("Port", { exact: true }).fill(`${port}`);
  await page.getByLabel("Endpoints").fill(endpoints.join("\n"));
  await press(page, "Expose");
  await expect(page.getByRole("heading", { name: `default/${name}`, exact: true })).toBeVisible();
  return port;
}

test("add a service, run a canary and maintain a server", async ({ page }) => {
  const [old, first, second] = await Promise.all([server("v1"), server("v2 a"), server("v2 b")]);
  await signIn(page, demo);
  const port = await addService(page, "store", [old]);
  await expect.poll(() => greetings(port)).toEqual(["v1"]);
  for (const box of [`Address ${host}:${port}`, `Node ${demo.nodes[0]?.name}`, `Endpoint ${old}`])
    await expect(page.getByRole("listitem", { name: box })).toBeVisible();

  await test.step("run a canary", async () => {
    await press(page, "Add a canary…");
    await page.getByLabel("Endpoints of the new version").fill(`${first} ${second}`);
    await expect(page.getByRole("button", { name: "Start the canary" })).toBeEnabled();
    await page.screenshot({ path: "test-results/pages/canary.png" });
    expect(await violationsInBothThemes(page)).toEqual([]);
    await submit(page, "Start the canary");
    await expect(endpointRow(page, old)).toContainText("90.0 %");
    await expect.poll(() => greetings(port)).toEqual(["v1", "v2 a", "v2 b"]);

    await press(page, "Endpoint weights of store");
    await page.getByRole("dialog").getByLabel(old, { exact: true }).fill("0");
    await submit(page, "Save weights");
    await expect.poll(() => greetings(port)).toEqual(["v2 a", "v2 b"]);
    await press(page, "Remove a server from store");
    await page.getByRole("radio", { name: old }).check();
    await submit(page, "Remove");
    await expect(endpointRow(page, old)).toBeHidden();
  });

  await test.step("maintain a server", async () => {
    await follow(page, "Services");
    await page.getByRole("searchbox", { name: "Search services" }).fill(first);
    await follow(page, "default/store");
    await press(page, `Drain ${first}`);
    await submit(page, "Drain the endpoint");
    await expect(endpointRow(page, first).getByText("drained")).toBeVisible();
    expect(await greetings(port)).toEqual(["v2 b"]);
    await press(page, `End drain of ${first}`);
    await submit(page, "End the drain");
    await expect.poll(() => greetings(port)).toEqual(["v2 a", "v2 b"]);

    await press(page, "Endpoint weights of store");
    await page.getByRole("dialog").getByLabel(second, { exact: true }).fill("3");
    await submit(page, "Save weights");
    await expect(endpointRow(page, second)).toContainText("75.0 %");
  });
});

test("find the busiest client, ban it and lift the ban", async ({ page }) => {
  const endpoint = await holder(host);
  const [quiet, busy] = ["127.21.0.1", "127.21.0.2"];
  await signIn(page, demo);
  const port = await addService(page, "chat", [endpoint.address]);
  await expect(page.getByText("default/chat exposed. The change is in effect")).toBeVisible();
  const [bystander, ...sockets] = await Promise.all(
    [quiet, busy, busy, busy].map((client) => hold(host, port, client)),
  );
  // The client with more bytes has fewer sessions.
  bystander?.write("x".repeat(100_000));

  await follow(page, "Sessions");
  await press(page, "client");
  await expect(page.getByRole("table", { name: "Session groups" }).locator("tbody td:nth-child(-n+2)")).toHaveText([
    busy,
    "3",
    quiet,
    "1",
  ]);
  await press(page, "listener");
  await expect(page.getByRole("table", { name: "Session groups" })).toContainText(`${host}:${port}`);

  await follow(page, "Services");
  await follow(page, "default/chat");
  await expect(page.getByRole("table", { name: "Busiest clients" }).getByRole("link")).toHaveText([busy, quiet]);
  await press(page, `Ban ${busy}`);
  await expect(page.getByTestId("blast")).toContainText(`default/chat refuses new sessions from ${busy}`);
  await submit(page, "Confirm ban");
  await expect.poll(() => sockets.map(({ destroyed }) => destroyed)).toEqual([true, true, true]);
  await expect(page.getByRole("table", { name: "Banned clients" })).toContainText("default/chat");
  await press(page, `Lift the ban of ${busy}`);
  await submit(page, "Lift the ban");
  await expect(page.getByText("No client is banned.")).toBeVisible();

  await follow(page, "view sessions");
  const row = page.locator(".sessions .session", { hasText: quiet });
  await expect(row).toContainText(/hash.*established/);
  bystander?.end();
  await expect(row.locator(".badge.plain")).toHaveText("closed");
});

test("an operator switches the writer over, and is offered no change of the configuration", async ({ page }) => {
  const port = await freePort(host);
  const endpoints = { a: await server("a"), b: await server("b") };
  demo.guideway(["expose", "db", "--port", `${port}`, "--to", endpoints.a, "--to", endpoints.b, "--single-writer"]);
  await expect
    .poll(() => demo.kubectl(["get", "backend", "db", "-o", "jsonpath={.status.writer.eligible[*]}"]).split(" "))
    .toHaveLength(2);
  const next = (await fetchTcp(host, port)) === "a" ? "b" : "a";
  await signIn(page, demo, /gwt_\S+/.exec(demo.guideway(["token", "create", "on-call", "--role", "operator"]))?.[0]);
  await follow(page, "Services");
  await follow(page, "default/db");
  await press(page, "Switch over…");
  await submit(page, "Switch over");
  await expect(page.getByRole("table", { name: "Backends" })).toContainText(`writer ${endpoints[next]}`);
  expect(await greetings(port)).toEqual([next]);
  await expect(page.getByRole("button", { name: /^(Add a canary|Health check|Delete)/ })).toHaveCount(0);
  await follow(page, "Activity");
  await follow(page, "History");
  await expect(page.getByRole("button", { name: /^Diff/ }).first()).toBeVisible();
  await expect(page.getByRole("button", { name: /^(Undo|Restore)/ })).toHaveCount(0);
});
