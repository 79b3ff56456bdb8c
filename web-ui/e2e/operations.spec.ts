// Finding failures, exposing a service, policies and certificates. The tests share one demo but not their objects.
// Screenshots at desktop and phone width go to test-results/pages.
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { type Page, expect, test } from "@playwright/test";
import { parseAllDocuments } from "yaml";
import { violations } from "./accessibility";
import { type Demo, fromDist, signIn, startDemo } from "./demo";
import { flowLabelProblems, sidewaysScrolling } from "./layout";
import { faint } from "./readable";
import { fetchTcp, freePort, greeter, portOf } from "./tcp";

const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 390, height: 844 };

let demo: Demo;
/** A node's loopback address, which only this demo uses. */
let host: string;

test.beforeAll(async () => {
  test.setTimeout(180_000);
  demo = await startDemo();
  host = demo.nodes[0]?.address ?? "";
});

test.afterAll(async () => {
  await demo?.stop();
});

test.beforeEach(({ page }) => fromDist(page));

const open = (page: Page, place: string) => page.goto(`${new URL(page.url()).origin}/ui/#/${place}`);
const apply = (object: object) => demo.kubectl(["apply", "--server-side", "-f", "-"], JSON.stringify(object));

/** Checks the layout at both widths, and saves a screenshot of each. */
async function inspect(page: Page, name: string): Promise<void> {
  await page.screenshot({ path: `test-results/pages/${name}-desktop.png`, fullPage: true });
  expect.soft(await page.evaluate(faint), `${name}: contrast`).toEqual([]);
  expect.soft(await violations(page), name).toEqual([]);
  await page.setViewportSize(PHONE);
  expect.soft(await page.evaluate(sidewaysScrolling), `${name}: sideways scrolling`).toEqual([]);
  await page.screenshot({ path: `test-results/pages/${name}-phone.png`, fullPage: true });
  await page.setViewportSize(DESKTOP);
}

/** An administrator's token may read Secrets; this one may not. */
const viewerToken = (...flags: string[]) =>
  /gwt_\S+/.exec(demo.guideway(["token", "create", "viewer", "--role", "view", ...flags]))?.[0];

test("a failing route comes first, and its error count opens the failed sessions", async ({ page }) => {
  const port = await freePort(host);
  const endpoint = `${host}:${await freePort(host)}`;
  demo.guideway(["expose", "refusing", "--port", `${port}`, "--to", endpoint, "--check", "none"]);
  for (let turn = 0; turn < 3; turn += 1) expect(await fetchTcp(host, port)).toBe("");
  await signIn(page, demo);
  await page.getByRole("combobox", { name: "Namespace" }).selectOption("default");
  await expect(page.getByRole("table", { name: "Services" }).locator("tbody tr").first()).toHaveAttribute(
    "data-route",
    "default/refusing",
  );
  await expect(page.locator(".stat.bad", { hasText: "Problems" })).toBeVisible();
  await page.getByRole("combobox", { name: "Namespace" }).selectOption("");
  await expect(page.getByRole("table", { name: "Services" }).getByText("shop/").first()).toBeVisible();
  await inspect(page, "overview");

  await page.getByRole("link", { name: "Statistics", exact: true }).click();
  const errors = page.getByRole("link", { name: "Errors of default/refusing: 3" });
  await expect(errors).toBeVisible();
  await inspect(page, "statistics");
  await errors.click();
  const closed = page.getByRole("table", { name: "Closed sessions" }).locator("tbody tr");
  await expect(closed).toHaveText(Array(3).fill(/connect_failed.*connection refused.*default\/refusing/));
  await inspect(page, "closed-sessions");
  await page.getByLabel("Client", { exact: true }).fill("10.0.0.0/8");
  await page.getByRole("button", { name: "Search" }).click();
  await expect(page.getByText("No matching sessions")).toBeVisible();

  await open(page, "statistics");
  await page.getByRole("link", { name: `Failed connects of ${endpoint}:` }).click();
  await expect(closed).toHaveCount(3);
});

test("the health page shows a single writer, and its loss", async ({ page }) => {
  const server = await greeter(host);
  const endpoint = `${host}:${portOf(server)}`;
  demo.guideway(["expose", "orders-db", "--port", `${await freePort(host)}`, "--to", endpoint, "--single-writer"]);
  await signIn(page, demo);
  await open(page, "health");
  const cells = page.getByRole("table", { name: "Single writers" }).getByRole("cell");
  await expect(cells).toContainText(["default/orders-db", endpoint, "1"]);
  server.close();
  await expect(cells).toContainText(["default/orders-db", "no endpoint is eligible", "1"]);
  await inspect(page, "single-writer");
  demo.kubectl(["delete", "exposedservice", "orders-db"]);
});

test("the charts have history at the first load, also for a tenant", async ({ page }) => {
  await page.addInitScript(() => localStorage.setItem("guideway.namespace", "shop"));
  await signIn(page, demo, viewerToken("-n", "shop"));
  await expect(page.getByRole("img", { name: "Connection rate" })).toHaveAttribute("data-points", "360");
  await expect(page.locator(".stat", { hasText: "Connection rate" }).locator(".figure")).toHaveText(/[1-9].*\/s/);
  await page.getByRole("button", { name: "24 h" }).click();
  await expect(page.getByRole("img", { name: "Connection rate" })).toHaveAttribute("data-points", "288");
  await expect(page.getByRole("table", { name: "Services" })).toContainText("shop/web");
  await expect(page.getByRole("table", { name: "Services" })).not.toContainText("default/");
  await open(page, "services");
  await expect(page.getByRole("link", { name: "shop/web" })).toBeVisible();
  await expect(page.getByRole("link", { name: "Add a service" })).toHaveCount(0);
});

test("the statistics table sorts in both directions", async ({ page }) => {
  await signIn(page, demo);
  await open(page, "statistics?search=shop/");
  const routes = () =>
    page.locator("tr.route").evaluateAll((rows) => rows.map((row) => row.getAttribute("data-route") ?? ""));
  const heading = page.getByRole("columnheader", { name: "Name" });
  await heading.getByRole("button").click();
  await expect(heading).toHaveAttribute("aria-sort", "ascending");
  const ascending = await routes();
  expect(ascending.length).toBeGreaterThan(1);
  expect(ascending).toEqual(ascending.toSorted());
  await heading.getByRole("button").click();
  await expect.poll(routes).toEqual(ascending.toReversed());
});

test("the form exposes a service, and refuses a taken name or port", async ({ page }) => {
  const endpoint = `${host}:${portOf(await greeter(host))}`;
  const port = await freePort(host);
  await signIn(page, demo);
  await page.getByRole("link", { name: "Services", exact: true }).click();
  await page.getByRole("link", { name: "Add a service" }).click();
  const submit = page.getByRole("button", { name: "Expose", exact: true });
  const name = page.getByLabel("Name", { exact: true });
  await name.fill("demo");
  await page.getByLabel("Port", { exact: true }).fill(`${port}`);
  await page.getByLabel("Endpoints").fill("10.0.0.256:80");
  await expect(page.getByText("must be HOST:PORT")).toBeVisible();
  await page.getByLabel("Endpoints").fill(endpoint);
  await expect(page.locator("main").getByRole("alert")).toContainText("backend/demo exists");
  await expect(submit).toBeDisabled();

  await name.fill("greeter");
  await expect(page.getByRole("region", { name: "Diff" })).toHaveText([/kind: ExposedService/]);
  await inspect(page, "expose");
  await submit.click();
  await expect(page.getByRole("article", { name: "TCPRoute default/greeter" })).toBeVisible();
  await expect.poll(() => fetchTcp(host, port)).toBe("hello");

  await open(page, "expose");
  await name.fill("second");
  await page.getByLabel("Port", { exact: true }).fill(`${port}`);
  await page.getByLabel("Endpoints").fill(endpoint);
  await expect(page.locator("main").getByRole("alert")).toContainText("ExposedService default/second: spec.ports:");
  await expect(submit).toBeDisabled();
});

/** Submits the form, and checks that the command that it shows stands for the same `objects`, as kind and name. */
async function expectSameAsCommand(page: Page, fields: Record<string, string>, objects: string[]): Promise<void> {
  await open(page, "expose");
  for (const [label, value] of Object.entries(fields)) {
    const field = page.getByLabel(label, { exact: true });
    await (["Protocol", "Health check", "Affinity"].includes(label) ? field.selectOption(value) : field.fill(value));
  }
  await expect(page.getByRole("button", { name: "Expose", exact: true })).toBeEnabled();
  // No value has a space, so removing the quotes is all that a shell would do.
  const command = (await page.locator("main .copy code").innerText()).replaceAll("'", "").split(" ").slice(1);
  await page.getByRole("button", { name: "Expose", exact: true }).click();
  await expect(page.getByRole("article", { name: `default/${fields.Name}` })).toBeVisible();

  type Stored = { kind: string; metadata: { name: string; generation?: number }; spec: object };
  const nameOf = ({ kind, metadata }: Stored) => `${kind} ${metadata.name}`;
  const kinds = "backends.guideway.dev,gateways,tcproutes,udproutes,tlsroutes,backendtrafficpolicies";
  const stored = () =>
    (
      JSON.parse(
        demo.kubectl(["get", kinds, "-n", "default", "-l", `guideway.dev/expose=${fields.Name}`, "-o", "json"]),
      ) as { items: Stored[] }
    ).items;
  const written = stored();
  expect(written.map(nameOf)).toEqual(objects);
  const wanted = parseAllDocuments(demo.guideway([...command, "--dry-run"])).map(
    (document) => document.toJS() as Stored,
  );
  expect(written).toMatchObject(wanted);
  // The command has nothing to change.
  demo.guideway([...command, "--no-wait"]);
  expect(stored()).toMatchObject(written.map(({ metadata: { generation } }) => ({ metadata: { generation } })));
}

for (const [name, fields, more] of [
  [
    "same-tcp",
    { "Health check": "HTTP", Path: "/healthz", Affinity: "ClientIP", "Affinity group": "vpn", "Idle timeout": "10m" },
    ["TCPRoute", "BackendTrafficPolicy"],
  ],
  ["same-udp", { Protocol: "UDP" }, ["UDPRoute"]],
  ["same-tls", { Protocol: "TLS", "Server names": "*.a.example B.example", "Health check": "TLS" }, ["TLSRoute"]],
] as const) {
  test(`the form and guideway expose create the same objects: ${name}`, async ({ page }) => {
    const all = {
      Name: name,
      Port: `${await freePort(host)}`,
      Endpoints: `${host}:${portOf(await greeter(host))}`,
      Standby: `${host}:${portOf(await greeter(host))}`,
      Addresses: host,
      ...fields,
    };
    await signIn(page, demo);
    await expectSameAsCommand(
      page,
      all,
      ["Backend", "Gateway", ...more].map((kind) => `${kind} ${name}`),
    );
    demo.guideway(["delete", "exposedservice", name]);
  });
}

test("the form exposes several ports, and an update keeps the settings that it omits", async ({ page }) => {
  const [first, second] = [await freePort(host), await freePort(host)];
  // The servers get the listeners' ports, so they need an address that is not a node's.
  const fields = { Name: "ipsec", Protocol: "UDP", Endpoints: host.replace(/\d+$/, "200"), Addresses: host };
  await signIn(page, demo);
  const objects = [
    "Backend ipsec",
    "Gateway ipsec",
    "UDPRoute ipsec",
    `UDPRoute ipsec-${second}`,
    "BackendTrafficPolicy ipsec",
  ];
  await expectSameAsCommand(
    page,
    { ...fields, Port: `${first}, ${second}`, Affinity: "ClientIP", "Idle timeout": "5m" },
    objects,
  );
  await expectSameAsCommand(page, { Name: "ipsec", Standby: host.replace(/\d+$/, "201") }, objects);
  await expectSameAsCommand(page, { Name: "ipsec", Port: `${first}` }, objects.toSpliced(3, 1));
  const policy = () => demo.kubectl(["get", "backendtrafficpolicy", "ipsec", "-o", "jsonpath={.spec}"]);
  expect(policy()).toMatch(/ClientIP.*5m/);

  await open(page, "expose");
  await page.getByLabel("Name", { exact: true }).fill("ipsec");
  await page.getByRole("button", { name: "Load its settings" }).click();
  await page.getByLabel("Idle timeout").fill("");
  await page.getByRole("button", { name: "Expose", exact: true }).click();
  await page.getByRole("button", { name: "Delete service ipsec" }).click();
  expect(policy()).toContain("ClientIP");
  expect(policy()).not.toContain("5m");
  await page.getByRole("dialog").getByRole("button", { name: "Delete", exact: true }).click();
  await expect.poll(() => demo.guideway(["get", "all", "-l", "guideway.dev/expose=ipsec", "-o", "name"])).toBe("");
});

test("a policy is listed with its target and settings, and deleted", async ({ page }) => {
  const targetRefs = [{ group: "gateway.networking.k8s.io", kind: "Gateway", name: "demo" }];
  apply({
    apiVersion: "guideway.dev/v1alpha1",
    kind: "ClientTrafficPolicy",
    metadata: { name: "limited", namespace: "default" },
    spec: { targetRefs, connection: { connectionLimit: { value: 20_000 } } },
  });
  await signIn(page, demo);
  await page.getByRole("link", { name: "Services", exact: true }).click();
  await page.getByRole("link", { name: "Policies" }).click();
  const row = page.getByRole("row").filter({ hasText: "default/limited" });
  await expect(row).toContainText(/accepted.*Gateway demo.*connection\.connectionLimit\.value: 20000/);
  await inspect(page, "policies");
  await row.getByRole("button", { name: /^Delete/ }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete", exact: true }).click();
  await expect(row).toHaveCount(0);
});

test("a viewer sees when certificates expire, without access to Secrets", async ({ page }, info) => {
  const [certificate, key] = [info.outputPath("tls.crt"), info.outputPath("tls.key")];
  for (const [name, days] of Object.entries({ later: "400", soon: "10" })) {
    const subject = ["-subj", `/CN=${name}`, "-addext", `subjectAltName=DNS:${name}.example.com`];
    execFileSync(
      "openssl",
      ["req", "-x509", "-nodes", "-newkey", "rsa:2048", "-days", days, ...subject, "-keyout", key, "-out", certificate],
      { stdio: "pipe" },
    );
    const stringData = { "tls.crt": readFileSync(certificate, "utf8"), "tls.key": readFileSync(key, "utf8") };
    apply({
      apiVersion: "v1",
      kind: "Secret",
      type: "kubernetes.io/tls",
      metadata: { name, namespace: "default" },
      stringData,
    });
  }
  apply({
    apiVersion: "v1",
    kind: "Secret",
    metadata: { name: "password", namespace: "default" },
    stringData: { password: "x" },
  });
  const listeners = [
    {
      name: "tls",
      protocol: "TLS",
      port: await freePort(host),
      tls: { mode: "Terminate", certificateRefs: [{ name: "soon" }] },
    },
  ];
  apply({
    apiVersion: "gateway.networking.k8s.io/v1",
    kind: "Gateway",
    metadata: { name: "secure", namespace: "default" },
    spec: { gatewayClassName: "guideway", listeners },
  });
  expect(
    demo.kubectl([
      "get",
      "certificates",
      "-n",
      "default",
      "--chunk-size=1",
      "-o",
      "jsonpath={.items[*].metadata.name}",
    ]),
  ).toBe("later soon");
  expect(demo.kubectl(["get", "certificate", "soon", "-n", "default"])).toContain("soon.example.com");

  await signIn(page, demo, viewerToken());
  await page.getByRole("link", { name: "Services", exact: true }).click();
  await page.getByRole("link", { name: "Certificates" }).click();
  const rows = page.getByRole("table", { name: "Certificates" }).locator("tbody tr", { hasText: "default/" });
  await expect(rows).toHaveText([
    /default\/soon.*expiring.*in (9|10) d.*soon\.example\.com.*default\/secure, listener tls/,
    /default\/later.*valid.*nothing/,
  ]);
  expect(await page.evaluate(async () => (await fetch("/api/v1/namespaces/default/secrets/soon")).status)).toBe(403);
  await inspect(page, "certificates");

  const otherKey = demo.kubectl(["get", "secret", "later", "-n", "default", "-o", "jsonpath={.data.tls\\.key}"]);
  demo.kubectl([
    "patch",
    "secret",
    "soon",
    "-n",
    "default",
    "--type",
    "merge",
    "-p",
    JSON.stringify({ data: { "tls.key": otherKey } }),
  ]);
  await open(page, "gateways");
  await expect(
    page
      .getByRole("region", { name: "Gateway default/secure" })
      .locator(".badge.warn", { hasText: "not UpToDate" })
      .first(),
  ).toBeVisible();
});

test("labels of the flow diagram do not overlap at any width", async ({ page }) => {
  await signIn(page, demo);
  await open(page, "flow");
  await expect(page.getByRole("listitem", { name: "Route shop/web" })).toBeVisible();
  for (const [name, size] of Object.entries({ desktop: DESKTOP, tablet: { width: 1024, height: 800 }, phone: PHONE })) {
    await page.setViewportSize(size);
    await page.screenshot({ path: `test-results/pages/flow-${name}.png`, fullPage: true });
    expect.soft(await page.evaluate(flowLabelProblems), name).toEqual([]);
  }
});

test("no table of the other pages scrolls sideways on a phone", async ({ page }) => {
  await signIn(page, demo);
  await page.setViewportSize(PHONE);
  for (const place of [
    "routes",
    "services/shop/web",
    "cluster",
    "sessions",
    "sessions?group=client",
    "tables",
    "health",
    "history",
    "audit",
  ]) {
    // A reload, so that the rows are not those of the previous page.
    await open(page, place);
    await page.reload();
    await expect(page.locator("main tbody tr, .sessions .session").first(), place).toBeVisible();
    expect.soft(await page.evaluate(sidewaysScrolling), place).toEqual([]);
  }
});
