// No change takes a service down in silence: forms, losses, confirmation, and what the pages say about a dead route.
// The tests share one demo but not their objects.
import { type Page, expect, test } from "@playwright/test";
import { violationsInBothThemes } from "./accessibility";
import { type Demo, fromDist, signIn, startDemo } from "./demo";
import { sidewaysScrolling } from "./layout";
import { fetchTcp, freePort, greeter, portOf } from "./tcp";

test.use({ viewport: { width: 1440, height: 900 } });

let demo: Demo;
let host: string;

test.beforeAll(async () => {
  test.setTimeout(180_000);
  demo = await startDemo();
  host = demo.nodes[0]?.address ?? "";
});

test.afterAll(async () => {
  await demo?.stop();
});

const open = (page: Page, place: string) => page.goto(`${new URL(page.url()).origin}/ui/#/${place}`);
const button = (page: Page, name: string | RegExp) => page.getByRole("button", { name, exact: true });
const banners = (page: Page) => page.getByRole("region", { name: "Changes" });

/** Exposes the service `app` in a new namespace. */
async function service(namespace: string) {
  const server = await greeter(host);
  const port = await freePort(host);
  const kubectl = (...args: string[]) => demo.kubectl([...args, "-n", namespace]);
  kubectl("create", "namespace", namespace);
  demo.guideway([
    "expose",
    "app",
    "-n",
    namespace,
    "--port",
    `${port}`,
    "--to",
    `${host}:${portOf(server)}`,
    "--check",
    "none",
    "--no-wait",
  ]);
  const fetch = (client?: string) => fetchTcp(host, port, client);
  await expect.poll(fetch).toBe("hello");
  return {
    server,
    port,
    fetch,
    kubectl,
    spec: (kind: string) => JSON.parse(kubectl("get", kind, "app", "-o", "jsonpath={.spec}")) as object,
  };
}

async function enter(page: Page, namespace: string, place: string): Promise<void> {
  await fromDist(page);
  await page.addInitScript((name) => localStorage.setItem("guideway.namespace", name), namespace);
  await signIn(page, demo);
  await open(page, place);
}

async function inspect(page: Page, name: string): Promise<void> {
  await page.screenshot({ path: `test-results/pages/${name}.png` });
  expect.soft(await violationsInBothThemes(page), name).toEqual([]);
  expect.soft(await page.evaluate(sidewaysScrolling), name).toEqual([]);
}

async function submit(page: Page, name = "Save"): Promise<void> {
  await page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
  await expect(page.getByRole("dialog")).toBeHidden();
}

test("a dead route has no green badge, and Flow leads to its failed sessions", async ({ page }) => {
  const { server, port, fetch, kubectl } = await service("dead");
  server.close();
  await expect
    .poll(
      () => fetch().then(() => kubectl("get", "trafficstats", "route:app:tcp", "-o", "jsonpath={.status.problems}")),
      { intervals: [100] },
    )
    .not.toBe("");
  await enter(page, "dead", "gateways");
  const gateway = page.getByRole("region", { name: "Gateway dead/app" });
  await expect(gateway.locator("header").getByText(/^(down|degraded)$/)).toBeVisible();
  await expect(gateway.locator(".badge.good")).toHaveCount(0);
  await gateway.getByRole("link", { name: "1 service" }).click();
  await page.getByRole("link", { name: "dead/app" }).click();
  const article = page.getByRole("article", { name: "TCPRoute dead/app" });
  await expect(page.locator("article > header").getByText(/^(down|degraded)$/)).toBeVisible();
  await expect(article.getByRole("table", { name: "Endpoints" }).getByText("unchecked")).toBeVisible();
  await expect(article.locator(".badge.good")).toHaveCount(0);
  await inspect(page, "dead-route");

  await open(page, "flow");
  const route = page.getByRole("listitem", { name: "Route dead/app" });
  await expect(route).toContainText(/(down|degraded).*0 active.*error/);
  await inspect(page, "dead-flow");
  for (const link of [
    route.getByRole("link", { name: "error" }),
    page.getByRole("link", { name: `${host}:${port}` }),
  ]) {
    await link.click();
    await expect(page.getByRole("table", { name: "Closed sessions" }).locator("tbody tr").first()).toContainText(
      /connect_failed.*dead\/app/,
    );
    await page.goBack();
  }
  await page.getByRole("combobox", { name: "Namespace" }).selectOption("");
  await page.getByRole("link", { name: "shop/queue", exact: true }).click();
  await expect(page.locator(".sessions .session").first()).toContainText("shop/queue");
  await open(page, "");
  await expect(page.getByRole("list", { name: "Problems" })).toContainText("TCPRoute dead/app");
  await page.getByRole("list", { name: "Problems" }).getByRole("link", { name: "TCPRoute dead/app" }).first().click();
  await expect(article).toBeVisible();
});

test("a problem links to the page with its details instead of naming a command", async ({ page }) => {
  const server = await greeter(host);
  const endpoint = `${host}:${portOf(server)}`;
  demo.kubectl(["create", "namespace", "unhealthy"]);
  demo.guideway(["expose", "app", "-n", "unhealthy", "--port", `${await freePort(host)}`, "--to", endpoint]);
  server.close();
  await expect
    .poll(() =>
      demo.kubectl(["get", "trafficstats", "route:app:tcp", "-n", "unhealthy", "-o", "jsonpath={.status.problems}"]),
    )
    .toContain("EndpointsDown");
  await enter(page, "unhealthy", "");
  const problem = page
    .getByRole("list", { name: "Problems" })
    .getByRole("listitem")
    .filter({ hasText: "EndpointsDown" });
  await expect(problem).not.toContainText("guideway ");
  await inspect(page, "problem-links");
  await problem.getByRole("link", { name: "the Health page" }).click();
  await expect(page.getByRole("row", { name: endpoint })).toContainText(/refused/i);
  expect(await page.evaluate(sidewaysScrolling), "a long reason widens the table").toEqual([]);

  // No test has an IPv6 client.
  const ban = {
    apiVersion: "guideway.dev/v1alpha1",
    kind: "Ban",
    metadata: { name: "all-ipv6" },
    spec: { cidrs: ["::/0"] },
  };
  demo.kubectl(["create", "-f", "-"], JSON.stringify(ban));
  await page.getByRole("combobox", { name: "Namespace" }).selectOption("");
  await open(page, "");
  const banned = page
    .getByRole("list", { name: "Problems" })
    .getByRole("listitem")
    .filter({ hasText: "AllClientsBanned" });
  await expect(banned).not.toContainText("guideway ");
  await banned.getByRole("link", { name: "the Bans page" }).click();
  await expect(page.getByRole("table", { name: "Banned clients" })).toContainText("::/0");
  demo.kubectl(["delete", "ban", "all-ipv6"]);
});

test("the ACL and limit forms edit the service, and take effect", async ({ page }) => {
  const { fetch, spec } = await service("guarded");
  await enter(page, "guarded", "policies");
  await button(page, "ACL…").click();
  await page.getByLabel("Default action").selectOption("Allow");
  await page.getByLabel("Denied clients").fill("<b>nobody</b>");
  await expect(page.getByRole("dialog").getByRole("alert")).toContainText("<b>nobody</b>");
  await expect(button(page, "Save")).toBeDisabled();
  await page.getByLabel("Denied clients").fill("127.9.0.0/16");
  await page.getByLabel("Automatic rollback").selectOption("10m");
  await expect(button(page, "Save")).toBeEnabled();
  await inspect(page, "form-acl");
  await submit(page);
  await expect(page.getByText("guarded/app saved. The change is in effect on all live nodes.")).toBeVisible();
  expect([await fetch(), await fetch("127.9.0.1")]).toEqual(["hello", ""]);
  await button(page, /^Confirm revision/).click();
  await expect(page.getByRole("timer")).toBeHidden();

  await expect(page.getByRole("row", { name: "guarded/app" })).toContainText("127.9.0.0/16");
  await button(page, "Limits…").click();
  await page.getByLabel("Rate per client").fill("600");
  await page.getByLabel("Unit of the client rate").selectOption("Minute");
  await submit(page);
  await expect(page.getByRole("row", { name: "guarded/app" })).toContainText("connections: 600");
  expect(spec("clienttrafficpolicy")).toMatchObject({
    authorization: { defaultAction: "Allow" },
    connection: { rateLimit: { client: { unit: "Minute" } } },
  });
  expect(spec("exposedservice")).toMatchObject({ deny: ["127.9.0.0/16"] });
  await button(page, "Limits…").click();
  await page.getByLabel("Rate per client").fill("");
  await submit(page);
  expect(spec("clienttrafficpolicy")).not.toHaveProperty("connection.rateLimit");
});

test("the health check and standby forms set up a failover", async ({ page }) => {
  const { server, fetch, spec } = await service("failover");
  await enter(page, "failover", "services/failover/app");
  await button(page, "Health check of failover/app").click();
  await page.getByLabel("Active check").selectOption("TCP");
  await page.getByLabel("Interval").fill("2s");
  await submit(page);
  await expect(page.getByRole("link", { name: "up", exact: true })).toBeVisible();
  await button(page, "Standby of failover/app").click();
  await page.getByLabel("Standby endpoints").fill(`${host}:${portOf(await greeter(host, "standby"))}`);
  await submit(page);
  await expect(page.getByRole("table", { name: "Endpoints" }).getByText("standby", { exact: true })).toBeVisible();
  expect(spec("backend")).toMatchObject({ healthCheck: { active: { interval: "2s" } } });
  expect(await fetch()).toBe("hello");
  server.close();
  await expect.poll(fetch).toBe("standby");

  // Only previewed: a demo's nodes must not attach BPF programs to this machine's interfaces.
  await button(page, "Forwarding of failover/app").click();
  await page.getByLabel("Mode", { exact: true }).selectOption("NAT");
  await expect(page.getByRole("dialog").getByRole("alert")).toContainText(
    "ExposedService failover/app: spec.forwarding: kernel forwarding needs",
  );
  await inspect(page, "form-forwarding");
});

test("a deletion shows its losses, and its countdown survives a reload", async ({ page }) => {
  const { fetch } = await service("deleted");
  await enter(page, "deleted", "services/deleted/app");
  await button(page, "Delete service app").click();
  await expect(page.getByTestId("blast")).toContainText("this change stops traffic");
  await page.getByLabel("Automatic rollback").selectOption("10m");
  await submit(page, "Delete");
  await expect(banners(page)).toContainText("Service app deleted, and this stops traffic.");
  await expect(page.getByRole("timer")).toContainText("rolls it back in");
  await expect.poll(fetch).toBe("");
  await inspect(page, "countdown");
  await open(page, "history");
  await page.reload();
  await expect(page.getByRole("row", { name: "unconfirmed" })).toContainText("ExposedService deleted/app");
  await button(page, /^Roll back revision/).click();
  await submit(page, "Roll back");
  await expect(page.getByRole("timer")).toBeHidden();
  await expect.poll(fetch).toBe("hello");
});

test("an edit that removes a port with traffic stays on the front page until it is kept", async ({ page }) => {
  const { port, kubectl } = await service("moved");
  await expect
    .poll(() => Number(kubectl("get", "trafficstats", "route:app:tcp", "-o", "jsonpath={.status.total.sessions}")))
    .toBeGreaterThan(0);
  await enter(page, "moved", "apply?kind=ExposedService&name=app&namespace=moved");
  const editor = page.getByLabel("Manifests, as YAML");
  await expect(editor).toHaveValue(/kind: ExposedService/);
  await editor.fill((await editor.inputValue()).replace(`- ${port}`, `- ${await freePort(host)}`));
  await button(page, "Apply").click();
  await expect(banners(page)).toContainText("ExposedService moved/app applied, and this stops traffic.");
  await open(page, "");
  const problem = page.getByRole("list", { name: "Problems" }).getByText("FrontendRemoved");
  await expect(problem).toBeVisible();
  await expect(page.getByRole("list", { name: "Problems" })).not.toContainText("guideway ");
  await inspect(page, "problems");
  await button(page, /^Keep revision/).click();
  await expect(problem).toBeHidden();
});

test("another client's change is counted down, and its automatic rollback is reported", async ({ page }) => {
  await enter(page, "default", "drains");
  // A slow machine can miss a short countdown, so each attempt has a longer one.
  let seconds = 2;
  await expect(async () => {
    seconds *= 2;
    const spec = {
      confirmWithin: `${seconds}s`,
      objects: [{ apiVersion: "v1", kind: "ConfigMap", metadata: { name: `trial-${seconds}` } }],
    };
    const changeSet = { apiVersion: "guideway.dev/v1alpha1", kind: "ChangeSet", metadata: { name: "trial" }, spec };
    demo.kubectl(["create", "--validate=false", "-n", "default", "-f", "-"], JSON.stringify(changeSet));
    await expect(banners(page)).toContainText(`ConfigMap default/trial-${seconds} created`, {
      timeout: seconds * 1000,
    });
  }).toPass();
  await expect(banners(page)).toContainText("was not confirmed in time, and the cluster rolled it back");
  await expect(page.getByRole("timer")).toHaveCount(0);
});

test("an Apply whose reply is lost is found to be stored", async ({ page }) => {
  await enter(page, "default", "apply");
  await page.getByLabel("Manifests, as YAML").fill("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: unanswered}\n");
  await page.route(
    (url) => url.pathname.endsWith("/changesets") && !url.searchParams.has("dryRun"),
    async (route) => {
      await route.fetch();
      await route.abort();
    },
  );
  await button(page, "Apply").click();
  await expect(page.getByText("The reply was lost, but the change is stored.")).toBeVisible();
});
