// Changes that follow one another, on services of both origins: the form and manifests.
import { type Page, expect, test } from "@playwright/test";
import { type Demo, fromDist, signIn, startDemo } from "./demo";
import { fetchTcp, freePort, greeter, hold, holder, portOf } from "./tcp";

let demo: Demo;
let host: string;

test.beforeAll(async () => {
  test.setTimeout(180_000);
  demo = await startDemo({ traffic: false });
  host = demo.nodes[0]?.address ?? "";
});

test.afterAll(() => demo?.stop());

test.beforeEach(async ({ page }) => {
  await fromDist(page);
  await signIn(page, demo);
});

const guideway = (line: string, input?: string) => demo.guideway(line.split(" "), input);
const show = (page: Page, hash: string) => page.goto(`${demo.dashboard}#/${hash}`);
const press = (page: Page, name: string | RegExp) => page.getByRole("button", { name, exact: true }).click();
const server = async (greeting: string) => `${host}:${portOf(await greeter(host, greeting))}`;
const shot = (page: Page, name: string) => page.screenshot({ path: `test-results/pages/${name}.png` });
const specOf = (name: string) => (JSON.parse(guideway(`get exposedservice ${name} -o json`)) as { spec: object }).spec;

async function submit(page: Page, name: string): Promise<void> {
  await page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
  await expect(page.getByRole("dialog")).toBeHidden();
}

const greetings = async (port: number, count: number) =>
  [...new Set(await Promise.all(Array.from({ length: count }, () => fetchTcp(host, port))))].sort();

test("a canary is a server of the service, and one that is down takes no clients", async ({ page }) => {
  const [old, next, added] = [await server("v1"), await server("v2"), await server("added")];
  const [broken, port] = [`${host}:${await freePort(host)}`, await freePort(host)];
  const row = (name: string) => page.getByRole("table", { name: "Endpoints" }).getByRole("row", { name });
  const weight = (endpoint: string) => page.getByRole("dialog").getByLabel(endpoint, { exact: true });
  const addCanary = async (endpoint: string) => {
    await press(page, "Add a canary…");
    await page.getByLabel("Endpoints of the new version").fill(endpoint);
    await page.getByLabel("Share of new sessions").fill("30");
    await submit(page, "Start the canary");
    await expect(row(endpoint)).toBeVisible();
  };
  guideway(`expose store --port ${port} --to ${old}`);
  await show(page, "services/default/store");
  await addCanary(broken);
  await expect(row(broken)).toContainText("down");
  expect(await greetings(port, 50)).toEqual(["v1"]);
  await shot(page, "down-canary");

  await addCanary(next);
  await press(page, "Endpoint weights of store");
  for (const endpoint of [old, broken]) await weight(endpoint).fill("0");
  await weight(next).fill("1");
  await submit(page, "Save weights");
  await expect(row(old)).toContainText("weight 0");
  await expect(page.getByLabel(`Endpoint ${old}`, { exact: true })).toContainText("weight 0");
  await shot(page, "promoted");

  await page.getByRole("link", { name: "Edit", exact: true }).click();
  await page.getByLabel("Endpoints", { exact: true }).fill([old, broken, next, added].join("\n"));
  await page.getByLabel("Other backend settings").fill("loadBalancer: {type: RoundRobin}");
  await page.getByLabel("Other client settings").fill("connection: {connectionLimit: {value: 50}}");
  await expect(page.getByRole("button", { name: "Expose", exact: true })).toBeEnabled();
  await shot(page, "form");
  await press(page, "Expose");
  await expect(page.getByRole("table", { name: "Settings in force" })).toContainText(/50.*RoundRobin|RoundRobin.*50/s);
  await expect.poll(() => greetings(port, 20)).toEqual(["added", "v2"]);

  guideway("delete exposedservice store");
  expect(guideway("get backends -o name")).not.toContain("store");
});

test("a canary of a service with two ports gets both", async ({ page }) => {
  const ports = [await freePort(host), await freePort(host)];
  const [old, next] = ["200", "201"].map((last) => host.replace(/\d+$/, last));
  guideway(`expose ports --address ${host} --port ${ports.join(",")} --to ${old} --check none --no-wait`);
  await show(page, "services/default/ports");
  await press(page, "Add a canary…");
  await page.getByLabel("Endpoints of the new version").fill(`${next}`);
  await submit(page, "Start the canary");
  expect(specOf("ports")).toMatchObject({ endpoints: [old, next], weights: { [`${old}`]: 9 } });
});

test("the form clears what a dialog has set, and shows every error", async ({ page }) => {
  const port = await freePort(host);
  guideway(`expose cleared --port ${port} --to ${await server("open")}`);
  const before = specOf("cleared");
  await show(page, "services/default/cleared");
  await press(page, "ACL of default/cleared");
  await page.getByLabel("Default action").selectOption("Deny");
  await page.getByLabel("Allowed clients").fill("192.0.2.0/24");
  await submit(page, "Save");
  await press(page, "Health check of default/cleared");
  await page.getByLabel("Active check").selectOption("HTTP");
  await submit(page, "Save");
  expect(specOf("cleared")).toMatchObject({ allow: ["192.0.2.0/24"], check: expect.stringMatching(/^http/) });

  await page.getByRole("link", { name: "Edit", exact: true }).click();
  await expect(page.getByLabel("Allowed clients")).toHaveValue("192.0.2.0/24");
  await page.getByLabel("Allowed clients").fill("");
  await page.getByLabel("Health check", { exact: true }).selectOption("");
  await press(page, "Expose");
  await expect.poll(() => specOf("cleared")).toEqual(before);
  await expect.poll(() => fetchTcp(host, port).catch(() => "")).toBe("open");

  await show(page, "expose");
  await page.getByLabel("Name", { exact: true }).fill("mail");
  await page.getByLabel("Port", { exact: true }).fill("25");
  await page.getByLabel("Endpoints", { exact: true }).fill(`${host}:25`);
  await expect(page.getByRole("main")).toContainText(/port 25/);
});

test("the form makes a redirect, a terminated site and a PROXY header", async ({ page }) => {
  const port = await freePort(host);
  await show(page, "expose");
  await page.getByLabel("Name", { exact: true }).fill("http");
  await page.getByLabel("Port", { exact: true }).fill(`${port}`);
  await page.getByLabel("Redirect to HTTPS").selectOption("yes");
  await press(page, "Expose");
  await expect(page.getByRole("article", { name: "Redirect default/http" })).toBeVisible();
  await show(page, "services");
  await expect(page.getByRole("table", { name: "Redirects" })).toContainText("default/http");
  await expect
    .poll(
      async () =>
        (await page.request.get(`http://${host}:${port}/a?b`, { maxRedirects: 0 }).catch(() => undefined))?.headers()
          .location,
    )
    .toBe(`https://${host}/a?b`);

  await show(page, "expose");
  await page.getByLabel("Name", { exact: true }).fill("site");
  await page.getByLabel("Protocol", { exact: true }).selectOption("TLS");
  await page.getByLabel("Port", { exact: true }).fill(`${await freePort(host)}`);
  await page.getByLabel("Server names", { exact: true }).fill("*");
  await page.getByLabel("Endpoints", { exact: true }).fill(`web-1=${await server("site")}`);
  await page.getByLabel("PROXY protocol", { exact: true }).selectOption("V2");
  await page.getByLabel("Certificate", { exact: true }).fill("site-tls");
  await expect(page.getByText(/--sni '\*'.*--proxy-protocol V2 --certificate site-tls/)).toBeVisible();
  await page.getByLabel("Certificate", { exact: true }).fill("");
  await press(page, "Expose");
  await expect(page.getByRole("table", { name: "Endpoints" })).toContainText(`web-1=${host}`);
  expect(guideway("get exposedservice site -o json")).toMatch(/"proxyProtocol": "V2"/);
});

test("a service from manifests has its own ACL, and is deleted with what it leaves unused", async ({ page }) => {
  const [one, two, endpoint] = [await freePort(host), await freePort(host), portOf(await greeter(host))];
  const route = (name: string) => `---
{apiVersion: gateway.networking.k8s.io/v1, kind: TCPRoute, metadata: {name: ${name}}, spec: {parentRefs: [{name: pair, sectionName: ${name}}], rules: [{backendRefs: [{group: guideway.dev, kind: Backend, name: ${name}}]}]}}
---
{apiVersion: guideway.dev/v1alpha1, kind: Backend, metadata: {name: ${name}}, spec: {endpoints: [{ip: ${host}, port: ${endpoint}}]}}
`;
  const listeners = `[{name: one, protocol: TCP, port: ${one}}, {name: two, protocol: TCP, port: ${two}}]`;
  guideway(
    "apply --wait -f -",
    `{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: pair}, spec: {gatewayClassName: guideway, listeners: ${listeners}}}\n${route("one")}${route("two")}`,
  );
  await show(page, "services/default/two");
  await press(page, "ACL of default/pair");
  await expect(page.getByLabel("Applies to")).toHaveValue("Gateway default/pair/two");
  await page.getByLabel("Default action").selectOption("Deny");
  await page.getByLabel("Allowed clients").fill("192.0.2.0/24");
  await submit(page, "Save");
  await expect.poll(() => fetchTcp(host, two).catch(() => "")).not.toBe("hello");
  expect(await fetchTcp(host, one)).toBe("hello");
  await expect(page.getByRole("link", { name: "by an ACL, a ban or a limit" })).toBeVisible();

  await press(page, "Delete TCPRoute two");
  await expect(page.getByRole("dialog")).toContainText(
    "Gateway default/pair stays for other routes, and keeps its ports open",
  );
  await submit(page, "Delete");
  await show(page, "services/default/one");
  await press(page, "Delete TCPRoute one");
  for (const kind of ["Gateway", "Backend"]) await page.getByLabel(`Delete ${kind} default/`).check();
  await shot(page, "delete");
  await submit(page, "Delete");
  expect(guideway("get gateways,backends -o name")).not.toMatch(/\/(pair|one)$/m);
});

test("checks are shown as they are, and a server is removed", async ({ page }) => {
  const [kept, removed] = [await server("a"), await server("b")];
  guideway(
    `expose secure --port ${await freePort(host)} --to ${kept} --to old=${removed} --check https:/ready --no-wait`,
  );
  guideway(`expose quiet --udp --port ${await freePort(host)} --to ${host}:9`);
  await show(page, "services/default/secure");
  await press(page, "Health check of default/secure");
  await expect(page.getByLabel("Active check")).toHaveValue("HTTPS");
  await page.getByLabel("Active check").selectOption("TCP");
  await submit(page, "Save");
  expect(guideway("get backend secure -o json")).not.toMatch(/"tls"/);
  await press(page, "Remove a server from secure");
  await page.getByRole("radio", { name: "old" }).check();
  await submit(page, "Remove");
  await expect(page.getByRole("table", { name: "Endpoints" }).locator("tbody tr")).toHaveText([new RegExp(kept)]);

  await show(page, "health?search=quiet");
  await expect(page.locator("tr[data-endpoint]")).toHaveText([/no failure seen.*PassiveNodes$/]);
});

test("sessions are filtered, banned and closed in all namespaces", async ({ page }) => {
  const [endpoint, port] = [await holder(host), await freePort(host)];
  guideway(`expose chat --port ${port} --to ${endpoint.address}`);
  const socket = await hold(host, port, "127.22.0.9");
  socket.write("x".repeat(5000));
  await show(page, "sessions");
  await page.getByLabel("Search sessions").pressSequentially("route=chat ");
  await expect(page).toHaveURL(/filter=route/);
  await page.getByLabel("Search sessions").pressSequentially("bytes>1KiB");
  await expect(page).toHaveURL(/bytes/);
  await expect(page.getByTestId("total")).toHaveText("1 active session");
  await expect(page.locator(".sessions .session")).toContainText("0 B/s");

  guideway(
    "apply -f -",
    "{apiVersion: guideway.dev/v1alpha1, kind: Ban, metadata: {name: range}, spec: {cidrs: [127.22.0.0/24], closeSessions: false}}",
  );
  await page.getByRole("link", { name: /^127\.22/ }).click();
  await expect(page.getByTestId("steps")).toContainText("a Ban covers 127.22.0.9");
  await show(page, "bans?search=127.22.0.9");
  await expect(page.getByRole("table", { name: "Banned clients" })).toContainText("127.22.0.0/24");
  await show(page, "events");
  await expect(page.getByRole("main")).toContainText(/Ban.*range/);

  await show(page, "sessions?filter=route%3Dchat+127.22.");
  await press(page, "Close matching…");
  await submit(page, "Close sessions");
  await expect.poll(() => socket.destroyed).toBe(true);
  await page.getByRole("link", { name: "closed sessions", exact: true }).click();
  await expect(page.getByLabel("Route", { exact: true })).toHaveValue("chat");
  await expect(page.getByRole("table", { name: "Closed sessions" })).toContainText("killed");
});

test("Apply YAML takes every kind, and goes on after an undo", async ({ page }) => {
  const editor = page.getByLabel("Manifests, as YAML");
  const service = {
    apiVersion: "guideway.dev/v1alpha1",
    kind: "ExposedService",
    metadata: { name: "listed" },
    spec: { ports: [await freePort(host)], endpoints: [await server("listed")] },
  };
  const quota = {
    apiVersion: "v1",
    kind: "ResourceQuota",
    metadata: { name: "most" },
    spec: { hard: { "guideway.dev/objects": "5000" } },
  };
  await show(page, "apply");
  await editor.fill(JSON.stringify({ apiVersion: "v1", kind: "List", items: [quota, service] }));
  await press(page, "Apply 2 objects");
  await expect(page.getByText(/applied\. The change is in effect/)).toBeVisible();

  guideway("delete exposedservice listed --cascade=orphan");
  await show(page, "apply?kind=TCPRoute&name=listed&namespace=default");
  await expect(editor).toHaveValue(/^kind: TCPRoute/m);
  const original = await editor.inputValue();
  await editor.fill(original.replace(/(kind: Backend\s+name: )listed/, "$1lsited"));
  await expect(page.getByTestId("blast")).toContainText("lsited");
  await editor.fill(original.replace(/weight: 1/, "weight: 7"));
  await expect(page.getByTestId("blast")).not.toContainText("lsited");
  await press(page, "Apply");
  await expect(page.getByText("same", { exact: true })).toBeVisible();
  guideway("rollback --yes");
  await page.reload();
  await expect(page.getByText("changed", { exact: true })).toBeVisible();

  await editor.fill(
    `{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: second}, spec: {gatewayClassName: guideway, listeners: [{name: taken, protocol: TCP, port: ${service.spec.ports[0]}}]}}`,
  );
  await expect(page.getByTestId("blast")).toContainText("Gateway default/second would not work");
  await editor.fill("{apiVersion: v1, kind: ConfigMap, metadata: {name: typo}, date: {}}");
  await expect(page.getByText("Dry run failed.")).toBeVisible();
  expect(guideway("get auditrecords -o json --field-selector outcome=failed")).not.toContain("changesets");
});
