// What an operator does in an incident, against three real nodes under load. Screenshots of each page are left in
// test-results/pages, to be looked at.
import { execFileSync } from "node:child_process";
import { type Page, expect, test } from "@playwright/test";
import { parse, stringify } from "yaml";
import { violations, violationsInBothThemes } from "./accessibility";
import { type Demo, binary, fromDist, signIn, startDemo } from "./demo";
import { sidewaysScrolling } from "./layout";
import { faint } from "./readable";
import { freePort } from "./tcp";

test.describe.configure({ mode: "serial" });

let demo: Demo;
let page: Page;
const faults: string[] = [];
/** Hosts that the page has asked for anything. */
const asked = new Set<string>();
/** What the browser complained of, for whoever looks into a failure. */
const said: string[] = [];

test.beforeAll(async ({ browser }) => {
  test.setTimeout(180_000);
  demo = await startDemo();
  page = await browser.newPage({ ignoreHTTPSErrors: true });
  await fromDist(page);
  page.on("console", (message) => {
    if (message.type() === "error") said.push(message.text());
    if (/Content.Security.Policy/i.test(message.text())) faults.push(message.text());
  });
  page.on("request", (request) => asked.add(new URL(request.url()).host));
  page.on("pageerror", (error) => faults.push(error.message));
});

test.afterEach(({}, info) => {
  if (info.status !== info.expectedStatus) console.log([...new Set(said)].slice(-20).join("\n"));
});

test.afterAll(async () => {
  await page?.close();
  await demo?.stop();
});

const shot = async (name: string) => page.screenshot({ path: `test-results/pages/${name}.png`, fullPage: false });
const open = async (place: string) => page.goto(`${new URL(page.url()).origin}/ui/#/${place}`);
const names = async () => page.locator(".sessions .session a").evaluateAll((rows) => rows.map((row) => row.getAttribute("href")));

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

/** Commands of the page that only read. */
async function reading(): Promise<string[]> {
  const button = page.getByRole("button", { name: "Command", exact: true });
  await button.click();
  const text = await page.locator("main code").first().innerText();
  await button.click();
  return text.split("\n").filter((line) => /^(kubectl get|guideway (get|stat|history|address list|sessions list))/.test(line));
}

/** What reaches over the edge of the window, and is in nothing that scrolls by itself. */
function tooWide(): string[] {
  if (document.documentElement.scrollWidth <= window.innerWidth + 1) return [];
  const found: string[] = [];
  for (const element of document.querySelectorAll("main *, header *")) {
    if (element.getBoundingClientRect().right <= window.innerWidth + 1) continue;
    let outer = element.parentElement;
    while (outer && !["auto", "hidden", "scroll"].includes(getComputedStyle(outer).overflowX)) outer = outer.parentElement;
    if (!outer || outer === document.body || outer === document.documentElement) found.push(`${element.tagName}.${element.getAttribute("class") ?? ""}`);
  }
  return found.length > 0 ? found.slice(0, 5) : ["something"];
}

/** Draws the first session once more, as one that was closed a moment ago. */
function drawClosed(): void {
  const row = document.querySelector(".sessions .session");
  const copy = row?.cloneNode(true) as HTMLElement | undefined;
  copy?.classList.add("closed");
  if (copy) row?.after(copy);
}

test("nothing is shown to who has not signed in, and a wrong token opens nothing", { tag: "@gate" }, async () => {
  await page.goto(demo.dashboard);
  await expect(page.getByRole("heading", { level: 1, name: "Sign in to Guideway" })).toBeVisible();
  await shot("sign-in");
  expect(await violationsInBothThemes(page)).toEqual([]);
  const policy = (await page.request.get(demo.dashboard)).headers()["content-security-policy"] ?? "";
  expect(policy).toContain("default-src 'none'");
  for (const node of demo.nodes) expect(policy).not.toContain(node.address);
  await page.getByLabel("API token").fill("gwt_0123456789_00000000000000000000000000000000");
  await page.getByRole("button", { name: "Sign in" }).click();
  await expect(page.getByText("Authentication failed")).toBeVisible();
});

test("a token signs in, and the cluster is there", { tag: "@gate" }, async () => {
  await page.getByLabel("API token").fill(demo.token);
  await page.getByRole("button", { name: "Sign in" }).click();
  await expect(page.getByRole("heading", { level: 1, name: "Overview" })).toBeVisible();
  await expect(page.getByText("3 of 3")).toBeVisible();
  await expect(page.getByRole("navigation", { name: "Sections" }).getByRole("link")).toHaveText(["Overview", "Services", "Sessions", "Cluster", "Activity"]);
  await page.getByRole("link", { name: "Cluster", exact: true }).click();
  await expect(page.getByRole("heading", { level: 1, name: "Cluster" })).toBeVisible();
  for (const node of demo.nodes) await expect(page.getByRole("cell", { name: node.name, exact: true })).toBeVisible();
  // The token itself is nowhere that a script of the page could read.
  expect(await page.evaluate(() => document.cookie + JSON.stringify(localStorage) + JSON.stringify(sessionStorage))).not.toContain("gwt_");
});

test("a floating address is listed with its pool and user", async () => {
  // Not announced, since the demo runs on this machine's own network.
  const pool = { apiVersion: "guideway.dev/v1alpha1", kind: "IPAddressPool", metadata: { name: "outer" }, spec: { addresses: ["127.99.0.1"], announce: "None", apiAddress: "127.99.0.1", autoAssign: false } };
  demo.kubectl(["apply", "-f", "-"], JSON.stringify(pool));
  const table = page.getByRole("table", { name: "Floating addresses" });
  await expect(table.getByRole("row", { name: "127.99.0.1 outer API none never external" })).toBeVisible();
  const addresses = Array.from({ length: 6 }, (_, index) => ({ value: `${demo.nodes[0]?.address}0${index}` }));
  const listeners = [{ name: "tcp", protocol: "TCP", port: await freePort(addresses[0]?.value ?? "") }];
  demo.kubectl(["apply", "-f", "-"], JSON.stringify({ apiVersion: "gateway.networking.k8s.io/v1", kind: "Gateway", metadata: { name: "wide" }, spec: { gatewayClassName: "guideway", addresses, listeners } }));
  await expect.poll(() => demo.kubectl(["get", "nodes.guideway.dev", "-o", "json"])).toContain('"VIP"');
  await page.reload();
  const nodes = page.getByRole("table", { name: "Nodes" });
  await expect(nodes.getByRole("button", { name: "Drain" })).toHaveCount(3);
  await expect(nodes.locator('[data-label="Announces"]')).toHaveText(["–", "–", "–"]);
  for (const { value } of addresses) await expect(nodes).not.toContainText(value);
  expect(await page.evaluate(sidewaysScrolling)).toEqual([]);
  await page.screenshot({ path: "test-results/pages/floating-addresses.png", fullPage: true });
  demo.kubectl(["delete", "gateway", "wide"]);
  demo.kubectl(["delete", "ipaddresspool", "outer"]);
  await expect(table).toBeHidden();
});

test("each page is drawn, in light and dark, and on a phone", async () => {
  test.setTimeout(300_000);
  const pages = [
    ["overview", "", /NodeLive|Balancing changed/],
    ["cluster", "cluster", /^leader$/],
    ["services", "services", /shop\/web/],
    ["service", "services/shop/web", /web-canary/],
    ["gateways", "gateways", /shop\/edge/],
    ["bans", "bans", /No client is banned/],
    ["sessions", "sessions", /127\.20\./],
    ["groups", "sessions?group=client", /127\.20\./],
    ["statistics", "statistics", /shop\/web/],
    ["latency", "statistics?view=latency", /shop\/web/],
    ["closed", "closed", /client_fin|backend_fin/],
    ["policies", "policies", /None\./],
    ["certificates", "certificates", /^(valid|expiring|No certificates)$/],
    ["flow", "flow", /as of/],
    ["tables", "tables", /generation/],
    ["drains", "drains", /No drains/],
    ["health", "health", /checked endpoints, none down/],
    ["events", "events", /LeaderElected/],
    ["audit", "audit", /tcproutes shop\/web/],
    ["history", "history", /created/],
    ["expose", "expose", /The preview appears/],
    ["apply", "apply", /Backend .*example/],
  ] as const;
  const linked: (string | null)[] = [];
  await page.setViewportSize({ width: 1440, height: 900 });
  const unreadable: string[] = [];
  const commands: string[] = [];
  for (const scheme of ["light", "dark"] as const) {
    await page.emulateMedia({ colorScheme: scheme });
    for (const [name, place, seen] of pages) {
      await open(place);
      await expect(page.locator("main").getByText(seen).first()).toBeVisible();
      linked.push(...(await page.getByRole("navigation").getByRole("link").evaluateAll((links) => links.map((link) => link.getAttribute("href")))));
      if (name === "flow") await expect(page.locator(".flow li").first()).toBeVisible();
      await shot(`${name}-${scheme}`);
      expect.soft(await violations(page), `${name}, ${scheme}`).toEqual([]);
      expect.soft(await page.evaluate(sidewaysScrolling), `${name} is clipped`).toEqual([]);
      if (name === "sessions") await page.evaluate(drawClosed);
      unreadable.push(...(await page.evaluate(faint)).map((text) => `${name}, ${scheme}: ${text}`));
      if (scheme === "light" && name !== "expose") commands.push(...(await reading()));
    }
  }
  expect(pages.map(([, place]) => `#/${place}`)).toEqual(expect.arrayContaining(linked));
  // Fails with what the command says.
  for (const command of commands) execFileSync("sh", ["-c", `guideway() { "$BINARY" "$@"; }; ${command}`], { env: { ...process.env, BINARY: binary, KUBECONFIG: demo.kubeconfig }, stdio: "pipe" });
  expect(commands.length).toBeGreaterThan(pages.length - 2);
  expect(unreadable, "contrast of WCAG AA").toEqual([]);
  await open("");
  const colour = () => page.locator(".u-marker").last().evaluate((marker) => getComputedStyle(marker).borderTopColor);
  const dark = await colour();
  await page.emulateMedia({ colorScheme: "light" });
  await expect.poll(colour, "a chart follows the system").not.toBe(dark);
  await page.setViewportSize({ width: 390, height: 844 });
  const wide: string[] = [];
  for (const [name, place, seen] of pages) {
    await open(place);
    await expect(page.locator("main").getByText(seen).first()).toBeVisible();
    await shot(`${name}-phone`);
    wide.push(...(await page.evaluate(tooWide)).map((element) => `${name}: ${element}`));
  }
  expect(wide, "wider than a phone").toEqual([]);
  await page.setViewportSize({ width: 1280, height: 800 });
});

test("sessions that cannot be read are not taken for none", async () => {
  const lists = /\/sessions\?/;
  await page.route(lists, (route) => route.fulfill({ status: 503, json: { kind: "Status", message: "not now" } }));
  await open("sessions");
  await expect(page.getByText("Failed to load sessions")).toBeVisible();
  await expect(page.getByText("No active sessions")).toHaveCount(0);
  await page.unroute(lists);
  await expect(page.locator(".sessions .session").first()).toBeVisible();
});

test("a route says whether its sessions would survive their node, and why not", async () => {
  await open("routes");
  await page.getByRole("link", { name: "default/demo" }).click();
  const route = page.getByRole("article", { name: /^TCPRoute / }).first();
  const badge = route.getByText("does not survive node loss: Proxy");
  await expect(badge).toHaveAttribute("title", /Set its forwarding mode to Auto/);

  // The demo's Gateways have no address of their own, so Auto falls back without loading the BPF program.
  const [namespace = "", name = ""] = ((await route.getAttribute("aria-label")) ?? "").replace("TCPRoute ", "").split("/");
  const targetRefs = [{ group: "gateway.networking.k8s.io", kind: "TCPRoute", name }];
  const policy = stringify({ apiVersion: "guideway.dev/v1alpha1", kind: "BackendTrafficPolicy", metadata: { namespace, name: "auto" }, spec: { targetRefs, forwarding: { mode: "Auto" } } });
  demo.kubectl(["apply", "-f", "-"], policy);
  await expect(route.getByText("the Gateway has no address of its own")).toBeVisible();
  await shot("routes-survival");
  expect(await violationsInBothThemes(page)).toEqual([]);
  demo.kubectl(["delete", "-f", "-"], policy);
  await expect(badge).toHaveAttribute("title", /Set its forwarding mode to Auto/);
});

test("a session is found by its client's address, explained and killed", { tag: "@gate" }, async () => {
  const visit = await demo.connect("127.20.9.7");
  await open("sessions");
  await page.getByRole("searchbox", { name: "Search sessions" }).fill("127.20.9.7");
  await expect(page.getByTestId("total")).toHaveText(/^1 active session$/);
  await expect.poll(async () => (await names()).length).toBe(1);
  const [place] = await names();
  await expect(page.locator(".sessions .session").getByTitle("ends with its node")).toHaveText("no");
  await page.locator(".sessions .session").first().click();
  await expect(page.getByTestId("survival")).toHaveText("no: the connection is proxied, so it ends with its node");
  await expect(page.getByRole("heading", { level: 1, name: /127\.20\.9\.7:\d+ →/ })).toBeVisible();
  await expect(page.getByTestId("steps")).toContainText(/row/);
  await expect(page.getByText("RTT", { exact: true })).toBeVisible();
  await expect(page.locator(".uplot")).toBeVisible();
  await shot("session");
  expect(await violationsInBothThemes(page)).toEqual([]);
  await page.getByRole("button", { name: "Close session" }).click();
  await expect(page.getByTestId("blast")).toContainText("Closes this session");
  await shot("session-close");
  await page.getByRole("button", { name: "Confirm close" }).click();
  await expect(page.getByText(/Closed the session of 127\.20\.9\.7:\d+/)).toBeVisible();
  await visit.closed;
  await open((place ?? "").replace("#/", ""));
  await expect(page.getByText(/has ended/).first()).toBeVisible();
});

test("a session's client is banned", async () => {
  const client = "127.20.9.8";
  const visit = await demo.connect(client);
  await open("sessions");
  await page.getByRole("searchbox", { name: "Search sessions" }).fill(client);
  await page.locator(".sessions .session", { hasText: client }).click();
  await page.getByRole("button", { name: "Ban client" }).click();
  await page.getByRole("combobox", { name: "Duration" }).selectOption("1 day");
  await expect(page.getByTestId("blast")).toContainText(`refuses new sessions from ${client}`);
  await shot("session-ban");
  await page.getByRole("button", { name: "Confirm ban" }).click();
  await expect(page.getByText(`Banned ${client}`)).toBeVisible();
  await visit.closed;
  await expect(demo.connect(client)).rejects.toThrow(/ECONNRESET/);
  expect(demo.guideway(["get", "bans"])).toMatch(/127\.20\.9\.8 +\* +2[34]h/);
  expect(demo.guideway(["unban", client])).toContain("deleted");
});

test("an endpoint is drained and empties", { tag: "@gate" }, async () => {
  await open("services/shop/web");
  const route = page.getByRole("article", { name: "TCPRoute shop/web" });
  const row = route.locator("tr[data-endpoint]", { hasText: "web-stable" }).first();
  const endpoint = (await row.getAttribute("data-endpoint")) ?? "";
  await row.getByRole("button", { name: `Drain ${endpoint}` }).click();
  await expect(page.getByTestId("blast")).toContainText(/% of new connections/);
  await page.getByLabel("Close idle connections between two requests").check();
  await page.getByLabel("Idle time").fill("250ms");
  await shot("drain-confirm");
  await page.getByRole("button", { name: "Drain the endpoint" }).click();
  await expect(row.getByText(/^drain(ing|ed)$/)).toBeVisible();
  expect(demo.guideway(["get", "drains", "-o", "yaml"])).toContain("closeIdleAfter: 250ms");
  await open("drains");
  await expect(page.getByText(endpoint).first()).toBeVisible();
  await expect(page.getByTestId("remaining")).toHaveText(/^0 sessions left$/, { timeout: 60_000 });
  await expect(page.getByText("Drained", { exact: true })).toBeVisible();
  await shot("drained");
  await page.getByRole("button", { name: "Undo" }).click();
  await page.getByRole("button", { name: "Undo the drain" }).click();
  await expect(page.getByText("No drains")).toBeVisible();
});

test("everything is reached and left with the keyboard alone", async () => {
  await open("services/shop/web");
  const drain = page.getByRole("article", { name: "TCPRoute shop/web" }).getByRole("button", { name: /^Drain / }).first();
  await expect(drain).toBeVisible();
  const focused = async () => drain.evaluate((element) => element === document.activeElement);
  for (let steps = 0; steps < 300 && !(await focused()); steps += 1) await page.keyboard.press("Tab");
  expect(await focused()).toBe(true);
  expect(await drain.evaluate((element) => getComputedStyle(element).outlineStyle)).not.toBe("none");
  await page.keyboard.press("Enter");
  const dialog = page.getByRole("dialog");
  await expect(dialog).toBeVisible();
  for (let steps = 0; steps < 12; steps += 1) {
    await page.keyboard.press("Tab");
    expect(await dialog.evaluate((element) => element.contains(document.activeElement))).toBe(true);
  }
  // Who has clicked on text has the focus nowhere.
  await dialog.getByRole("heading").first().click();
  await page.keyboard.press("Escape");
  await expect(dialog).toBeHidden();
  expect(await focused()).toBe(true);
});

test("who may only look is offered nothing else, and refused by the server", async ({ browser }) => {
  const token = demo.tokenOf("viewer");
  const binding = {
    apiVersion: "rbac.authorization.k8s.io/v1",
    kind: "ClusterRoleBinding",
    metadata: { name: "viewer" },
    subjects: [{ kind: "User", name: "viewer" }],
    roleRef: { apiGroup: "rbac.authorization.k8s.io", kind: "ClusterRole", name: "view" },
  };
  const send = (from: Page, method: string, path: string, body?: object) =>
    from.evaluate(
      async ([method, path, body]) => (await fetch(path, { method, body, headers: { "Content-Type": "application/json", "X-Guideway-Page": "dashboard" } })).status,
      [method, path, body ? JSON.stringify(body) : null] as const,
    );
  expect(await send(page, "POST", "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding)).toBe(201);
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  const viewer = await context.newPage();
  await fromDist(viewer);
  await signIn(viewer, demo, token);
  await viewer.getByRole("link", { name: "Services", exact: true }).click();
  await viewer.getByRole("link", { name: "shop/web" }).click();
  await expect(viewer.getByRole("article", { name: "TCPRoute shop/web" }).locator("tr[data-endpoint]").first()).toBeVisible();
  await viewer.getByRole("link", { name: "Sessions", exact: true }).click();
  const visit = await demo.connect("127.20.9.8");
  await viewer.getByRole("searchbox", { name: "Search sessions" }).fill("127.20.9.8");
  await viewer.locator(".sessions .session", { hasText: "127.20.9.8:" }).click();
  await expect(viewer.getByText("Endpoint selection", { exact: true })).toBeVisible();
  visit.end();
  const wanted = [
    ["cluster", "create", "drains"],
    ["services/shop/web", "patch", "tcproutes"],
    ["gateways", "delete", "gateways"],
    ["services", "create", "gateways"],
    ["sessions?filter=127.20.2", "deletecollection", "sessions"],
  ] as const;
  const { origin } = new URL(viewer.url());
  for (const [place, verb, resource] of wanted) {
    await viewer.goto("about:blank");
    // What is offered is decided by an answer of the server: only after it is nothing there for good.
    const decided = viewer.waitForResponse((answer) => {
      const question = answer.request().postData() ?? "";
      return answer.url().includes("selfsubjectaccessreviews") && question.includes(`"${verb}"`) && question.includes(`"${resource}"`);
    });
    await viewer.goto(`${origin}/ui/#/${place}`);
    await (await decided).finished();
    await viewer.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))));
    await expect(viewer.getByRole("button", { name: /^(Drain|Delete|Weights|Rebalance|Close|End drain|ACL|Limits|Health check|Standby|Forwarding|Add a canary|Endpoint weights|Ban)/ })).toHaveCount(0);
    await expect(viewer.getByRole("link", { name: /^(Edit|Apply YAML|Audit log|Add a service)$/ })).toHaveCount(0);
  }
  for (const form of ["expose", "apply"]) {
    await viewer.goto("about:blank");
    await viewer.goto(`${origin}/ui/#/${form}`);
    await expect(viewer.getByRole("heading", { level: 1, name: "Your role does not allow" })).toBeVisible();
  }
  await viewer.goto(`${origin}/ui/#/events`);
  await expect(viewer.getByRole("navigation", { name: "Pages" }).getByRole("link")).toHaveText(["Events", "History"]);
  expect(await send(viewer, "DELETE", "/apis/gateway.networking.k8s.io/v1/namespaces/shop/tcproutes/web")).toBe(403);
  await context.close();
});

test("the audit log says who did what, and can be filtered", async () => {
  await open("audit");
  const rows = page.locator("main tbody tr");
  await page.getByLabel("Verb").selectOption("delete");
  await expect(rows.filter({ hasText: "delete drains endpoint-" }).first()).toContainText("done");
  await expect(rows.filter({ hasText: "viewer" }).first()).toContainText("refused");
  await page.getByRole("searchbox", { name: "User" }).fill("nobody-else");
  await expect(page.getByText("No matching records")).toBeVisible();
  await page.getByRole("button", { name: "Command", exact: true }).click();
  await expect(page.locator("main code").first()).toHaveText("guideway get auditrecords -o wide --field-selector 'since=1h,user=nobody-else,verb=delete'");
  await shot("audit-filtered");
});

test("what somebody else changes while a dialog is open is not undone", async () => {
  const change = (weight: number) => {
    const step = { op: "replace", path: "/spec/rules/0/backendRefs/1/weight", value: weight };
    demo.kubectl(["patch", "tcproutes", "web", "-n", "shop", "--type", "json", "-p", JSON.stringify([step])]);
  };
  await open("services/shop/web");
  await page.getByRole("button", { name: "Weights of shop/web" }).click();
  change(90);
  await expect(page.getByText("This route was modified")).toBeVisible();
  await page.getByLabel("Weight of web-stable").fill("80");
  await expect(page.getByRole("button", { name: "Save weights" })).toBeDisabled();
  await page.getByRole("button", { name: "Cancel" }).click();
  change(10);
  await expect(page.getByRole("article", { name: "TCPRoute shop/web" }).getByRole("img", { name: "target share 10.0 %" })).toBeVisible();
});

test("a weight is changed with its preview", async () => {
  await open("services/shop/web");
  const route = page.getByRole("article", { name: "TCPRoute shop/web" });
  await route.getByRole("button", { name: "Weights of shop/web" }).click();
  await page.getByLabel("Weight of web-canary").fill("50");
  await expect(page.getByTestId("before-after")).toContainText("35.7 %");
  await expect(page.getByTestId("blast")).toContainText(/% of new connections would move to another endpoint/);
  await shot("weights");
  await page.getByRole("button", { name: "Save weights" }).click();
  await expect(page.getByText("Weights of shop/web updated")).toBeVisible();
  const canary = route.locator("tr[data-endpoint]", { hasText: "web-canary" });
  await expect(canary).toContainText("35.7 %");
});

test("it is said what would move, were an endpoint gone", async () => {
  await open("tables");
  const table = page.getByRole("region", { name: "Table of shop/web", exact: true });
  const choice = table.getByLabel(/Preview the removal of/);
  const endpoint = (await choice.locator("option").nth(1).textContent()) ?? "";
  await choice.selectOption(endpoint);
  const changes = table.getByTestId("before-after");
  await expect(changes).toContainText("of new connections would move");
  const row = changes.getByRole("row").filter({ has: page.getByRole("cell", { name: endpoint, exact: true }) });
  await expect(row.getByRole("cell").nth(2)).toHaveText("0 %");
  await shot("tables-without");
});

test("YAML is checked, compared and applied", async () => {
  await open("apply");
  const editor = page.getByLabel("Manifests, as YAML");
  await editor.fill("apiVersion: guideway.dev/v1alpha1\nkind: Backend\nmetadata: {name: made-here}\nspec:\n  endpoints: [{ip: 10.0.0.9, port: 0}]\n");
  await expect(page.getByText(/spec\.endpoints\[0\]\.port/).first()).toBeVisible();
  await expect(page.getByRole("button", { name: "Apply", exact: true })).toBeDisabled();
  await editor.fill("apiVersion: guideway.dev/v1alpha1\nkind: Backend\nmetadata: {name: made-here}\nspec:\n  endpoints: [{ip: 10.0.0.9, port: 80}]\n");
  await expect(page.getByRole("region", { name: "Diff" })).toContainText("10.0.0.9");
  await shot("apply-difference");
  await page.getByRole("button", { name: "Apply", exact: true }).click();
  await expect(page.getByText("Backend default/made-here applied")).toBeVisible();
  await editor.fill("apiVersion: v1\nkind: Namespace\nmetadata: {name: made-too}\n---\napiVersion: guideway.dev/v1alpha1\nkind: Backend\nmetadata: {name: inside, namespace: made-too}\nspec:\n  endpoints: [{ip: 10.0.0.9, port: 80}]\n");
  await page.getByRole("button", { name: "Apply 2 objects" }).click();
  await expect(page.getByText("Namespace made-too, Backend made-too/inside applied")).toBeVisible();
});

test("an object that was applied is deleted", async () => {
  await open("apply");
  const editor = page.getByLabel("Manifests, as YAML");
  await editor.fill("apiVersion: guideway.dev/v1alpha1\nkind: Backend\nmetadata: {name: short-lived}\nspec:\n  endpoints: [{ip: 10.0.0.9, port: 80}]\n");
  await expect(page.getByRole("region", { name: "Diff" })).toContainText("short-lived");
  const erase = page.getByRole("button", { name: "Delete Backend short-lived" });
  await expect(erase).toHaveCount(0);
  await page.getByRole("button", { name: "Apply", exact: true }).click();
  await expect(page.getByText("Backend default/short-lived applied")).toBeVisible();
  await erase.click();
  const dialog = page.getByRole("dialog", { name: "Delete Backend default/short-lived" });
  await expect(dialog.getByTestId("blast")).toContainText("No impact on active sessions.");
  await shot("delete");
  await dialog.getByRole("button", { name: "Delete", exact: true }).click();
  await expect(page.getByText("Backend short-lived deleted")).toBeVisible();
  expect(demo.kubectl(["get", "backends", "-n", "default", "-o", "name"])).not.toContain("short-lived");
  // It could be applied anew.
  await expect(page.getByRole("region", { name: "Diff" })).toContainText("short-lived");
});

test("what is taken out of an object is gone, whoever has put it there", async () => {
  const listeners = ["kept", "gone"].map((name, index) => ({ name, protocol: "TCP", port: 7490 + index }));
  const gateway = { apiVersion: "gateway.networking.k8s.io/v1", kind: "Gateway", metadata: { name: "spare" }, spec: { gatewayClassName: "guideway", listeners } };
  demo.kubectl(["create", "-n", "default", "-f", "-"], JSON.stringify(gateway));
  await open("apply?kind=Gateway&name=spare&namespace=default");
  const editor = page.getByLabel("Manifests, as YAML");
  await expect(editor).toHaveValue(/name: gone/);
  const opened = parse(await editor.inputValue()) as typeof gateway;
  opened.spec.listeners.pop();
  await editor.fill(stringify(opened));
  await page.getByRole("button", { name: "Apply", exact: true }).click();
  await expect(page.getByText("Gateway default/spare applied")).toBeVisible();
  expect(demo.kubectl(["get", "gateways", "spare", "-n", "default", "-o", "jsonpath={.spec.listeners[*].name}"])).toBe("kept");
});

test("the node that serves the page is killed, and the page goes on at another", { tag: "@gate" }, async () => {
  await open("sessions?filter=127.20.2");
  const namespace = page.getByRole("combobox", { name: "Namespace" });
  await namespace.selectOption("shop");
  await expect(page.locator(".sessions .session").first()).toBeVisible();
  const before = new URL(page.url()).host;
  const serving = demo.nodes.find((node) => new URL(node.api).host === before);
  expect(serving).toBeDefined();
  process.kill(serving?.pid ?? 0, "SIGKILL");
  await expect.poll(() => new URL(page.url()).host, { timeout: 40_000 }).not.toBe(before);
  await expect(page.getByText(`${serving?.name} is unreachable, so the dashboard moved`)).toBeVisible();
  await expect(page.getByRole("heading", { name: "Sessions", exact: true })).toBeVisible();
  await expect(page.getByRole("searchbox", { name: "Search sessions" })).toHaveValue("127.20.2");
  await expect(namespace).toHaveValue("shop");
  expect(page.url()).not.toContain("pass=");
  await expect(page.locator(".sessions .session").first()).toBeVisible();
  await shot("moved");
  await open("");
  await expect(page.getByRole("list", { name: "Problems" }).getByText(`NodeLost · Node ${serving?.name}`)).toBeVisible();
  // It concerns the whole cluster, whichever namespace is looked at.
  await expect(page.locator(".timeline").getByText(`NodeLost · Node ${serving?.name}`).first()).toBeVisible();
  await shot("node-lost");
});

test("without a majority it shows what is configured, and says what no longer works", async () => {
  const here = new URL(page.url()).host;
  const other = demo.nodes.find((node) => new URL(node.api).host !== here && isRunning(node.pid));
  expect(other).toBeDefined();
  process.kill(other?.pid ?? 0, "SIGKILL");
  await expect(page.getByRole("list", { name: "Problems" }).getByText("NoQuorum · Cluster")).toBeVisible();
  await open("services/shop/web");
  await page.reload();
  await expect(page.getByRole("article", { name: "TCPRoute shop/web" }).locator("tr[data-endpoint]").first()).toBeVisible();
  await expect(page.getByRole("alert").filter({ hasText: "No quorum. This node reaches 1 of 3 voters. The data shown is from" })).toBeVisible();
  await shot("no-majority");
});

test("no page broke its policy, failed, or asked anybody but nodes", { tag: "@gate" }, () => {
  expect(faults).toEqual([]);
  const nodes = demo.nodes.map((node) => new URL(node.api).host);
  expect([...asked].filter((host) => !nodes.includes(host))).toEqual([]);
});
