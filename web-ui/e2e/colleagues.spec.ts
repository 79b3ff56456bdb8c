// The dialogs write the service, and a change loses nobody's work and opens nothing.
import { type Page, expect, test } from "@playwright/test";
import { violationsInBothThemes } from "./accessibility";
import { type Demo, fromDist, signIn, startDemo } from "./demo";
import { fetchTcp, freePort, greeter, portOf } from "./tcp";

let demo: Demo;
let host: string;

test.beforeAll(async () => {
  test.setTimeout(180_000);
  demo = await startDemo({ traffic: false });
  host = demo.nodes[0]?.address ?? "";
});

test.afterAll(() => demo?.stop());

test.beforeEach(({ page }) => fromDist(page));

const guideway = (line: string, input?: string) => demo.guideway(line.split(" "), input);
const show = (page: Page, hash: string) => page.goto(`${demo.dashboard}#/${hash}`);
const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
const press = (page: Page, name: string) => button(page, name).click();
const server = async () => `${host}:${portOf(await greeter(host))}`;
const shot = (page: Page, name: string) => page.screenshot({ path: `test-results/pages/${name}.png` });
const specOf = (name: string) => (JSON.parse(guideway(`get exposedservice ${name} -o json`)) as { spec: object }).spec;

/** Saves a screenshot of the dialog with its preview, and submits it. */
async function submit(page: Page, name: string, screenshot: string): Promise<void> {
  const dialog = page.getByRole("dialog");
  await expect(dialog.getByRole("button", { name, exact: true })).toBeEnabled();
  await expect(dialog).not.toContainText("ownerReferences");
  await shot(page, screenshot);
  await dialog.getByRole("button", { name, exact: true }).click();
  await expect(dialog).toBeHidden();
}

async function expectConflict(page: Page, service: string, outcome = "Nothing was saved."): Promise<void> {
  await expect(page.getByRole("alert")).toContainText(
    `Someone else changed default/${service} after you opened it. ${outcome}`,
  );
}

test("the form keeps a server that a colleague adds while it is open", async ({ page }) => {
  const [first, mine, theirs] = [await server(), await server(), await server()];
  guideway(`expose shared --port ${await freePort(host)} --to ${first}`);
  await signIn(page, demo);
  await show(page, "expose/default/shared");
  await page.getByLabel("Endpoints", { exact: true }).fill(`${first}\n${mine}`);
  await page.getByLabel("Idle timeout").fill("7m");
  await expect(page.getByRole("region", { name: "Diff" })).toContainText("7m");

  guideway(`expose shared --add ${theirs} --check-interval 3s`);
  const stored = specOf("shared");
  await press(page, "Expose");
  await expectConflict(page, "shared");
  await expect(button(page, "Expose")).toBeDisabled();
  expect(specOf("shared")).toEqual(stored);
  await shot(page, "conflict-form");
  expect(await violationsInBothThemes(page)).toEqual([]);

  await press(page, "Continue from the new version");
  await expect(page.getByLabel("Endpoints", { exact: true })).toHaveValue([first, theirs, mine].join("\n"));
  await press(page, "Expose");
  await expect(page.getByRole("article", { name: "TCPRoute default/shared" })).toBeVisible();
  expect(specOf("shared")).toEqual({ ...stored, endpoints: [first, theirs, mine], idleTimeout: "7m" });
});

test("the form does not overwrite a service that a colleague creates after its preview", async ({ page }) => {
  const [mine, theirs, port] = [await server(), await server(), await freePort(host)];
  await signIn(page, demo);
  await show(page, "expose");
  await page.getByLabel("Name", { exact: true }).fill("twice");
  await page.getByLabel("Port", { exact: true }).fill(`${port}`);
  await page.getByLabel("Endpoints", { exact: true }).fill(mine);
  await expect(button(page, "Expose")).toBeEnabled();
  guideway(`expose twice --port ${port} --to ${theirs}`);
  await press(page, "Expose");
  await expectConflict(page, "twice");
  expect(specOf("twice")).toMatchObject({ endpoints: [theirs] });
  await press(page, "Continue from the new version");
  await expect(page.getByRole("region", { name: "Diff" }).locator(".del")).toContainText(theirs);
});

test("a dialog continues from a colleague's change, and a deletion is refused after one", async ({ page }) => {
  const [first, second, mine, theirs] = [await server(), await server(), await server(), await server()];
  guideway(`expose raced --port ${await freePort(host)} --to ${first}`);
  await signIn(page, demo);
  await show(page, "services/default/raced");
  await press(page, "Standby of default/raced");
  await expect(page.getByLabel("Primary endpoints")).toHaveValue(first);
  guideway(`expose raced --add ${second} --standby ${theirs}`);
  await page.getByLabel("Standby endpoints").fill(mine);
  await expectConflict(page, "raced");
  await shot(page, "conflict-dialog");
  await press(page, "Continue from the new version");
  await submit(page, "Save", "dialog-standby");
  expect(specOf("raced")).toMatchObject({ endpoints: [first, second], standby: [theirs, mine] });

  await press(page, "Delete service raced");
  await expect(button(page, "Delete")).toBeEnabled();
  guideway("expose raced --idle-timeout 9m");
  await press(page, "Delete");
  await expectConflict(page, "raced", "Nothing was deleted.");
  await shot(page, "conflict-delete");
  expect(specOf("raced")).toMatchObject({ idleTimeout: "9m" });
});

test("adding an allowed address keeps a Deny rule", async ({ page }) => {
  const port = await freePort(host);
  const [range, denied, added, later] = ["127.31.0.0/24", "127.31.0.9", "127.32.0.1", "127.33.0.1"];
  const rule = (action: string, cidr: string) => ({ action, principal: { clientCIDRs: [cidr] } });
  const authorization = { defaultAction: "Deny", rules: [rule("Deny", denied), rule("Allow", range)] };
  const spec = { ports: [port], endpoints: [await server()], clientPolicy: { authorization } };
  const manifest = { apiVersion: "guideway.dev/v1alpha1", kind: "ExposedService", metadata: { name: "ruled" }, spec };
  guideway("apply --wait -f -", JSON.stringify(manifest));
  const greetings = () => Promise.all([denied, added, later].map((client) => fetchTcp(host, port, client)));
  await signIn(page, demo);
  await show(page, "expose/default/ruled");
  await expect(page.getByLabel("Allowed clients")).toBeDisabled();
  await expect(page.getByLabel("Denied clients")).toBeDisabled();
  await page.getByLabel("Denied clients").scrollIntoViewIfNeeded();
  await shot(page, "form-with-rules");

  await show(page, "services/default/ruled");
  await press(page, "ACL of default/ruled");
  await page.getByLabel("Allowed clients").fill(`${range}\n${added}`);
  await submit(page, "Save", "dialog-acl");
  expect(specOf("ruled")).toEqual({ ...spec, clientPolicy: undefined, allow: [range, added], deny: [denied] });
  await expect.poll(greetings).toEqual(["", "hello", ""]);

  await page.getByRole("link", { name: "Edit", exact: true }).click();
  await page.getByLabel("Allowed clients").fill(`${range} ${added} ${later}`);
  await press(page, "Expose");
  await expect.poll(greetings).toEqual(["", "hello", "hello"]);
});

test("a maintainer changes the servers and the check of a service, and is not offered its ACL", async ({ page }) => {
  const [first, second, third] = [await server(), await server(), await server()];
  guideway(`expose kept --port ${await freePort(host)} --to a=${first} --to b=${second} --weight a=2`);
  await signIn(page, demo, /gwt_\S+/.exec(guideway("token create deploy --role maintainer"))?.[0]);
  await show(page, "services/default/kept");
  await press(page, "Endpoint weights of kept");
  await expect(page.getByRole("dialog").getByLabel(`a=${first}`)).toHaveValue("2");
  await page.getByRole("dialog").getByLabel(`b=${second}`).fill("6");
  await expect(page.getByRole("region", { name: "Table of default/kept" })).toBeVisible();
  await submit(page, "Save weights", "dialog-weights");
  expect(specOf("kept")).toHaveProperty("weights", { a: 2, [second]: 6 });

  await press(page, "Add a server to kept");
  await page.getByLabel("Address and port").fill("10.0.0.256:80");
  await expect(page.getByRole("alert")).toContainText("must be HOST:PORT");
  await page.getByLabel("Address and port").fill(`c=${third}`);
  await submit(page, "Add", "dialog-add");
  await press(page, "Remove a server from kept");
  await page.getByRole("radio", { name: "a", exact: true }).check();
  await submit(page, "Remove", "dialog-remove");
  await press(page, "Health check of default/kept");
  await expect(page.getByLabel("Active check")).toHaveValue("TCP");
  await page.getByLabel("Interval").fill("3s");
  await page.getByLabel("Unhealthy threshold").fill("5");
  await submit(page, "Save", "dialog-health");
  expect(specOf("kept")).toEqual({
    ports: expect.any(Array),
    endpoints: [`b=${second}`, `c=${third}`],
    weights: { [second]: 6 },
    checkInterval: "3s",
    backend: { healthCheck: { active: { unhealthyThreshold: 5 } } },
  });
  await expect(page.getByRole("button", { name: /^(ACL|Limits|Forwarding|Delete)/ })).toHaveCount(0);

  await press(page, "Add a canary…");
  await page.getByLabel("Endpoints of the new version").fill(`a=${first}`);
  await page.getByLabel("Share of new sessions").fill("50");
  await submit(page, "Start the canary", "dialog-canary");
  await expect(page.getByRole("table", { name: "Endpoints" }).getByRole("row", { name: first })).toContainText(
    "50.0 %",
  );
  await page.getByRole("link", { name: "Edit", exact: true }).click();
  await page.getByLabel("Endpoints", { exact: true }).fill(`b=${second}`);
  await press(page, "Expose");
  await expect.poll(() => specOf("kept")).toMatchObject({ endpoints: [`b=${second}`] });
  expect(specOf("kept")).toHaveProperty("weights", { [second]: 6 });
});

test("a part is read-only, and leads to its service", async ({ page }) => {
  guideway(`expose whole --port ${await freePort(host)} --to ${await server()} --idle-timeout 5m`);
  await signIn(page, demo);
  await show(page, "policies");
  const row = page.getByRole("row", { name: "default/whole" });
  await expect(row.getByRole("link", { name: "View" })).toBeVisible();
  await expect(row.getByRole("button")).toHaveCount(0);
  await shot(page, "policies-of-parts");
  expect(await violationsInBothThemes(page)).toEqual([]);
  await row.getByRole("link", { name: "View" }).click();
  await expect(page.getByLabel("Manifest, as YAML")).toHaveValue(/kind: BackendTrafficPolicy/);
  await expect(page.getByLabel("Manifest, as YAML")).not.toBeEditable();
  await shot(page, "part");
  expect(await violationsInBothThemes(page)).toEqual([]);

  await page.getByRole("link", { name: "Edit the service" }).click();
  const editor = page.getByLabel("Manifests, as YAML");
  await expect(editor).toHaveValue(/kind: ExposedService/);
  await editor.fill((await editor.inputValue()).replace("idleTimeout: 5m", "idleTimeout: 6m"));
  await press(page, "Apply");
  await expect.poll(() => specOf("whole")).toMatchObject({ idleTimeout: "6m" });
});

test("the form shows an affinity that is the default, and turns it off", async ({ page }) => {
  const ports = [await freePort(host), await freePort(host)];
  guideway(
    `expose vpn --udp --address ${host} --port ${ports.join(",")} --to ${host.replace(/\d+$/, "200")} --no-wait`,
  );
  await signIn(page, demo);
  await show(page, "expose/default/vpn");
  await expect(page.getByLabel("Affinity", { exact: true })).toHaveValue("ClientIP");
  await page.getByLabel("Affinity", { exact: true }).selectOption("");
  await press(page, "Expose");
  await expect(page.getByRole("article", { name: "UDPRoute default/vpn" })).toBeVisible();
  expect(specOf("vpn")).toMatchObject({ affinity: false });
});

test("the dialogs write a plain Backend itself", async ({ page }) => {
  const [first, second] = [await server(), await server()];
  guideway(`expose plain --port ${await freePort(host)} --to ${first}`);
  guideway("delete exposedservice plain --cascade=orphan");
  await signIn(page, demo);
  await show(page, "services/default/plain");
  await press(page, "Add a canary…");
  await page.getByLabel("Endpoints of the new version").fill(`v2=${second}`);
  await submit(page, "Start the canary", "dialog-plain-canary");
  const backend = JSON.parse(guideway("get backend plain -o json")) as { spec: object };
  expect(backend.spec).toMatchObject({ endpoints: [{ weight: 9 }, { ip: host, server: "v2", weight: 1 }] });
});
