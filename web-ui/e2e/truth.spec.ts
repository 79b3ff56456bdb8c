// The pages say what is so: which sessions there are, which nodes an answer lacks, and what a change has done.
import type { Socket } from "node:net";
import { type Page, expect, test } from "@playwright/test";
import { type Demo, fromDist, signIn, startDemo } from "./demo";
import { freePort, hold, holder } from "./tcp";

let demo: Demo;
let host: string;
let port: number;
/** `NAME=ADDRESS` of the service's server. */
let named: string;

const guideway = (line: string, input?: string) => demo.guideway(line.split(" "), input);
const show = (page: Page, place: string) => page.goto(`${demo.dashboard}#/${place}`);
const shot = (page: Page, name: string) => page.screenshot({ path: `test-results/pages/truth-${name}.png` });
const banners = (page: Page) => page.getByRole("region", { name: "Changes" });
/** The last node serves the page. */
const signal = (index: number, name: NodeJS.Signals) => process.kill(demo.nodes[index]?.pid ?? NaN, name);

async function submit(page: Page, name: string): Promise<void> {
  await page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
  await expect(page.getByRole("dialog")).toBeHidden();
}

/** Opens connections to each node in turn. */
async function connect(count: number, client: string): Promise<Socket[]> {
  const sockets: Socket[] = [];
  for (let number = 0; number < count; number += 1)
    sockets.push(await hold(demo.nodes[number % 3]?.address ?? "", port, client));
  return sockets;
}

test.beforeAll(async () => {
  test.setTimeout(180_000);
  demo = await startDemo({ traffic: false });
  host = demo.nodes[0]?.address ?? "";
  port = await freePort(host);
  named = `web-1=${(await holder(host)).address}`;
  guideway(`expose app --port ${port} --to ${named}`);
});
test.afterEach(() => [0, 1].forEach((index) => signal(index, "SIGCONT")));
test.afterAll(() => demo.stop());
test.beforeEach(async ({ page }) => {
  await fromDist(page);
  await signIn(page, demo);
});

test("the end of a list by bytes or idle time has every row, and stays live", async ({ page }) => {
  const sockets = await connect(2_020, "127.23.0.1");
  const traffic = setInterval(() => {
    for (let count = 0; count < 200; count += 1)
      sockets[Math.floor(Math.random() * sockets.length)]?.write("x".repeat(100));
  }, 100);
  for (const sort of ["-bytes", "idle"]) {
    await show(page, `sessions?sort=${sort}`);
    await expect(page.getByTestId("total")).toHaveText("2,020 active sessions");
    await page.locator(".sessions").evaluate((box) => box.scrollTo(0, box.scrollHeight));
    const last = page.locator('.sessions .session[aria-rowindex="2021"]');
    await expect(last).not.toHaveText(await last.innerText(), { useInnerText: true });
  }
  clearInterval(traffic);
  sockets.forEach((socket) => socket.destroy());
});

test("a stalled node is named, and its sessions return with it", async ({ page }) => {
  const sockets = await connect(600, "127.23.0.2");
  const missing = page.getByText(`no response from ${demo.nodes[0]?.name}`).first();
  await show(page, "sessions?filter=127.23.0.2");
  await expect(page.getByTestId("total")).toHaveText("600 active sessions");
  await page.locator(".sessions").evaluate((box) => box.scrollTo(0, box.scrollHeight));
  signal(0, "SIGSTOP");
  await expect(page.getByTestId("total")).toHaveText("400 active sessions");
  await expect(missing).toBeVisible();
  await expect(page.locator(".card").getByText("incomplete")).toBeVisible();
  await shot(page, "stalled");
  signal(0, "SIGCONT");
  await expect(page.getByTestId("total")).toHaveText("600 active sessions");

  signal(0, "SIGSTOP");
  await expect(missing).toBeVisible();
  await page.getByRole("button", { name: "Close matching…" }).click();
  await submit(page, "Close sessions");
  await expect(banners(page)).toContainText(/Some matching sessions may still be open.*no response from/);
  await banners(page).getByRole("button", { name: "Dismiss" }).click();
  for (const place of ["closed", "statistics", "flow", "services", "gateways", "events", ""]) {
    await show(page, place);
    await expect(missing, place).toBeVisible();
  }
  signal(0, "SIGCONT");
  await expect(missing).toBeHidden();
  guideway("sessions kill -n default --filter client=127.23.0.2");
  await show(page, "events?search=SessionsClosed");
  await expect(page.locator(".timeline li")).toHaveText([/closed 200 sessions$/, /closed 400 sessions$/]);
  sockets.forEach((socket) => socket.destroy());
});

test("closed sessions are found by the time at which they ended", async ({ page }) => {
  const rows = page.getByRole("table", { name: "Closed sessions" }).locator("tbody tr");
  const end = async (client: string) => {
    (await hold(host, port, client)).end();
    await show(page, `closed?client=${client}`);
    await expect(rows).toHaveCount(1);
    return rows.locator("td").first().innerText();
  };
  const first = await end("127.23.1.1");
  await expect.poll(() => new Date().toLocaleTimeString("en-GB")).not.toBe(first.slice(0, 8));
  const second = await end("127.23.1.2");
  for (const [label, time, client] of [
    ["Ended until", first, "127.23.1.1"],
    ["Ended since", second, "127.23.1.2"],
  ] as const) {
    await show(page, "closed?client=127.23.1.0/24");
    await expect(rows).toHaveCount(2);
    await page.getByLabel(label).fill(time);
    await page.getByRole("button", { name: "Search" }).click();
    await expect(rows).toHaveText([new RegExp(client)]);
  }
  await shot(page, "closed");
});

test("a server has one name on every page, and every search takes it", async ({ page }) => {
  const socket = await hold(host, port, "127.23.2.1");
  guideway(`drain ${named.split("=")[1]} --force --no-wait`);
  const search = `search=${encodeURIComponent(named)}`;
  const places = ["flow", "health", "drains", "statistics", "tables"].map((place) => `${place}?${search}`);
  const filters = [`sessions?filter=${encodeURIComponent(named)}`, "sessions?group=endpoint"];
  for (const place of [...places, ...filters, `closed?endpoint=${encodeURIComponent(named)}`]) {
    await show(page, place);
    await expect(page.locator("main").getByText(named).first(), place).toBeVisible();
    await shot(page, place.replace(/\W.*/, ""));
  }
  await show(page, "closed?failed=web-1");
  await expect(page.getByText("No matching sessions")).toBeVisible();
  guideway(`undrain ${named.split("=")[1]}`);
  await show(page, `services?${search}`);
  await page.getByRole("link", { name: "default/app" }).click();
  await expect(page.getByRole("list", { name: "Addresses, nodes and endpoints" })).toContainText(named);
  await shot(page, "service");
  socket.destroy();
});

test("lifting one of two Bans says that the other still applies", async ({ page }) => {
  for (const name of ["one", "other"]) {
    const ban = `{apiVersion: guideway.dev/v1alpha1, kind: Ban, metadata: {name: ${name}}, spec: {cidrs: [127.23.3.1]}}`;
    guideway("apply -f -", ban);
  }
  await show(page, "bans");
  await page.getByRole("button", { name: "Lift the ban of 127.23.3.1" }).first().click();
  await submit(page, "Lift the ban");
  await expect(banners(page)).toContainText(/another still applies.*The Ban other still refuses 127\.23\.3\.1/);
  await show(page, "events?search=127.23.3.1");
  await expect(page.locator(".timeline li")).toHaveCount(3);
});

test("a rollback during a countdown says only that", async ({ page }) => {
  const service = `{apiVersion: guideway.dev/v1alpha1, kind: ExposedService, metadata: {name: app}, spec: {ports: [${port}], endpoints: ["${named}"], idleTimeout: 7m}}`;
  guideway("apply -f - --confirm-within 10m", service);
  await banners(page)
    .getByRole("button", { name: /^Roll back/ })
    .click();
  await submit(page, "Roll back");
  await expect(page.getByText(/^Revision \d+ rolled back/)).toBeVisible();
  await expect(page.getByText("awaits confirmation")).toHaveCount(0);
});

test("a refusal advises no flag", async ({ page }) => {
  await show(page, "expose");
  await page.getByLabel("Name", { exact: true }).fill("rival");
  await page.getByLabel("Port", { exact: true }).fill(`${port}`);
  await page.getByLabel("Endpoints", { exact: true }).fill(`${host}:9`);
  await expect(page.getByRole("alert")).toContainText(/Dry run failed.*default\/app/);
  await expect(page.getByRole("alert")).not.toContainText("--force");
});

test("a tenant is offered only what its ExposurePolicy allows", async ({ browser }) => {
  guideway(
    "apply -f -",
    "{apiVersion: guideway.dev/v1alpha1, kind: IPAddressPool, metadata: {name: teams}, spec: {addresses: [127.24.0.0/30], announce: None, autoAssign: false, sharing: SameNamespace}}",
  );
  guideway("tenant create blue --pool teams --endpoints 10.7.0.0/16 --user ada");
  const page = await browser.newPage({ ignoreHTTPSErrors: true });
  await fromDist(page);
  // Invisible characters come along when a token is copied from a chat.
  await signIn(page, demo, `\u200b${demo.tokenOf("ada")}\u200e`);
  await show(page, "apply");
  await expect(page.getByText("Nothing to apply yet.")).toBeVisible();
  await show(page, "expose");
  await expect(page.getByLabel("Forwarding").locator("option")).toHaveText(["the pool’s, or Proxy", "Proxy"]);
  await page.getByLabel("Name", { exact: true }).fill("db");
  await page.getByLabel("Port", { exact: true }).fill("5432");
  await page.getByLabel("Endpoints", { exact: true }).fill("10.8.0.1");
  await expect(page.getByRole("alert")).toContainText("does not allow endpoint address 10.8.0.1");
  await expect(page.getByText("RoleBinding")).toHaveCount(0);
  await page.getByLabel("Endpoints", { exact: true }).fill("10.7.0.1");
  await expect(page.getByText(/--address teams/)).toBeVisible();
  await shot(page, "tenant");
  await page.getByRole("button", { name: "Expose", exact: true }).click();
  await expect(page.getByRole("article", { name: "TCPRoute blue/db" })).toContainText("127.24.0.");
  await show(page, "audit");
  await expect(page.getByText("RoleBinding")).toBeVisible();
});

test("without a quorum both lost nodes are named with their times, and signing out says what it did", async ({
  page,
}) => {
  const lost = page.getByRole("list", { name: "Problems" }).locator("li", { hasText: "NodeLost" });
  const since = async (index: number) =>
    /since (\S+)/.exec(await lost.filter({ hasText: demo.nodes[index]?.name ?? "" }).innerText())?.[1];
  for (const index of [0, 1]) signal(index, "SIGSTOP");
  await expect(page.getByText("No quorum.")).toBeVisible();
  await expect(lost).toHaveCount(2);
  const before = await since(0);
  await shot(page, "no-quorum");
  signal(1, "SIGCONT");
  await expect(page.getByText("No quorum.")).toBeHidden();
  await expect(lost).toHaveText([/heartbeat|lost|down/]);
  expect(await since(0)).toBe(before);

  signal(1, "SIGSTOP");
  await expect(page.getByText("No quorum.")).toBeVisible();
  await page.getByRole("button", { name: "Sign out" }).click();
  await expect(page.getByRole("alert")).toContainText("You are signed out in this browser");
});
