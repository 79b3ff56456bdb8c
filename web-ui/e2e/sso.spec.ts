// Single sign-on against a real provider: the dashboard, bearer ID tokens, and `guideway login` with kubectl.
// The provider runs in this process, so commands that reach it must not block.
import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { createConnection, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { promisify } from "node:util";
import { type APIRequestContext, type Page, expect, test } from "@playwright/test";
import { parse } from "yaml";
import { violationsInBothThemes } from "./accessibility";
import { type Demo, binary, fromDist, signIn, startDemo } from "./demo";
import { CLIENT_SECRET, type Idp, SCOPES, startIdp } from "./oidc";
import { freePort, portOf } from "./tcp";

const JANE = "corp:jane@example.com";
const ROUTES = "/apis/gateway.networking.k8s.io/v1/tcproutes";

let demo: Demo;
let idp: Idp;
let directory: string;
let api: string;

test.beforeAll(async () => {
  test.setTimeout(180_000);
  directory = mkdtempSync(join(tmpdir(), "guideway-sso-"));
  demo = await startDemo({ traffic: false });
  api = new URL(demo.dashboard).origin;
  idp = await startIdp(
    directory,
    demo.nodes.map((node) => `${node.api}/ui/`),
  );
  demo.kubectl(["create", "secret", "generic", "sso", "-n", "default", `--from-literal=clientSecret=${CLIENT_SECRET}`]);
  demo.kubectl(["create", "clusterrolebinding", "operators", "--clusterrole=operator", "--group=corp:operators"]);
});

test.beforeEach(async ({ page }) => {
  Object.assign(idp, { down: false, hasDisabledAccounts: false, refusal: null, refusals: 0, idTokenLifetime: 3600 });
  configure();
  await fromDist(page);
});

// A page whose session has ended reloads itself, and Chromium can hang if its context is closed at that moment.
test.afterEach(({ page }) => page.goto("about:blank").catch(() => undefined));
test.afterAll(async () => {
  idp?.stop();
  await demo?.stop();
  rmSync(directory, { recursive: true, force: true });
});

function manifest(changes: object): string {
  const clients = { clientID: "dashboard", clientSecretRef: { namespace: "default", name: "sso" }, cliClientID: "cli" };
  const spec = {
    issuerURL: idp.issuer,
    certificateAuthority: idp.authority,
    displayName: "Example Corp",
    scopes: SCOPES,
    ...clients,
    ...changes,
  };
  return JSON.stringify({
    apiVersion: "guideway.dev/v1alpha1",
    kind: "OIDCProvider",
    metadata: { name: "corp" },
    spec,
  });
}

/** Writes the OIDCProvider through the node that the tests use, and reads it back so that this node has applied it. */
function configure(changes: object = {}): void {
  demo.kubectl(["--server", api, "apply", "-f", "-"], manifest(changes));
  demo.kubectl(["--server", api, "get", "oidcproviders"]);
}

async function allow(page: Page, account: string): Promise<void> {
  await page.getByLabel("Account").fill(account);
  await page.getByRole("button", { name: "Allow" }).click();
}

const ssoButton = (page: Page) => page.getByRole("button", { name: "Sign in with Example Corp" });

async function attempt(page: Page, account: string): Promise<void> {
  await page.context().clearCookies();
  await page.goto("about:blank");
  await page.goto(`${api}/ui/#/drains`);
  await ssoButton(page).click();
  await allow(page, account);
}

async function signInAsJane(page: Page): Promise<void> {
  await attempt(page, "jane");
  await expect(page.getByText(JANE, { exact: true }).first()).toBeVisible();
}

async function cookieOf(page: Page): Promise<{ Cookie: string }> {
  const cookie = (await page.context().cookies(page.url())).find(({ name }) => name === "__Host-guideway");
  expect(cookie?.httpOnly).toBe(true);
  return { Cookie: `${cookie?.name}=${cookie?.value}` };
}

const bearer = (token: string) => ({ Authorization: `Bearer ${token}` });

async function status(request: APIRequestContext, headers: Record<string, string>, node = api): Promise<number> {
  return (await request.get(`${node}${ROUTES}?resourceVersion=0`, { headers })).status();
}

/** Waits until, for each list of texts, an audit record has all of them. */
async function audited(...wanted: string[][]): Promise<void> {
  const records = () =>
    (JSON.parse(demo.kubectl(["get", "auditrecords", "-o", "json"])) as { items: object[] }).items.map((item) =>
      JSON.stringify(item),
    );
  const missing = (found: string[]) =>
    wanted.filter((texts) => !found.some((record) => texts.every((part) => record.includes(part))));
  await expect.poll(() => missing(records())).toEqual([]);
}

const sessions = () =>
  demo.kubectl(["get", "apitokens", "-l", "guideway.dev/oidc-provider=corp", "-o", "name"]).split("\n").filter(Boolean);

const run = (command: string, args: string[]) =>
  promisify(execFile)(command, args, {
    env: { ...process.env, XDG_CONFIG_HOME: directory, KUBECONFIG: join(directory, "guideway/kubeconfig") },
  });

/** Starts `guideway login`. `instruction(n)` waits for the URL and the last word of its nth request to sign in. */
function login(...args: string[]) {
  const done = run(binary, ["login", ...args]);
  let printed = "";
  done.child.stderr?.on("data", (piece: string) => (printed += piece));
  const lines = () =>
    printed
      .split("\n")
      .slice(0, -1)
      .filter((line) => line.includes("https://"));
  const instruction = async (index: number) => {
    await Promise.race([expect.poll(() => lines().length).toBeGreaterThan(index), done]);
    const words = lines()[index]?.split(" ") ?? [];
    return { url: words.find((word) => word.startsWith("https://")) ?? "", code: words.at(-1) ?? "" };
  };
  return { done, instruction };
}

function firstLogin(): string[] {
  const config = parse(readFileSync(demo.kubeconfig, "utf8")) as { clusters: { cluster: Record<string, string> }[] };
  const file = join(directory, "ca.crt");
  writeFileSync(file, Buffer.from(config.clusters[0]?.cluster["certificate-authority-data"] ?? "", "base64"));
  return ["--server", api, "--certificate-authority", file];
}

test("a group's member signs in, returns to the page, and signs out on every node", async ({ page, request }) => {
  await page.goto(`${api}/ui/`);
  await expect(ssoButton(page)).toBeVisible();
  expect(await violationsInBothThemes(page)).toEqual([]);
  await signInAsJane(page);
  expect(page.url()).toBe(`${api}/ui/#/drains`);
  const cookie = await cookieOf(page);
  for (const node of demo.nodes) await expect.poll(() => status(request, cookie, node.api)).toBe(200);
  expect((await request.get(`${api}/api/v1/secrets`, { headers: cookie })).status()).toBe(403);
  await audited([JANE, "corp:operators", "/sign-in/oidc/callback"]);
  expect(sessions()).toHaveLength(1);

  await page.getByRole("button", { name: "Sign out" }).click();
  await expect(ssoButton(page)).toBeVisible();
  for (const node of demo.nodes) await expect.poll(() => status(request, cookie, node.api)).toBe(401);
  expect(sessions()).toEqual([]);
});

test("any node redeems a code, once and only with its own transaction", async ({ page, request }) => {
  const captured = new Promise<object>((resolve) => {
    void page.route("**/sign-in/oidc/callback", (route) => {
      resolve(route.request().postDataJSON() as object);
      return route.abort();
    });
  });
  await attempt(page, "jane");
  const callback = await captured;
  const other = demo.nodes.find((node) => node.api !== api)?.api ?? "";
  demo.kubectl(["--server", other, "get", "oidcproviders"]);
  const redeem = (changes: object = {}, headers = {}) =>
    request.post(`${other}/sign-in/oidc/callback`, { data: { ...callback, ...changes }, headers });
  const started = await request.post(`${api}/sign-in/oidc`, { data: { provider: "corp", redirectURI: `${api}/ui/` } });
  const { transaction, url } = (await started.json()) as { transaction: string; url: string };
  for (const [changes, reason] of [
    [{ state: "other" }, "another sign-in request"],
    [{ iss: "https://127.0.0.1:1" }, "another issuer"],
    [{ transaction: `0${transaction}` }, "not signed by a member"],
    // PKCE: the code does not fit the verifier of another request.
    [{ transaction, state: new URL(url).searchParams.get("state") }, "invalid_grant"],
  ] as const) {
    expect(await (await redeem(changes)).text()).toContain(reason);
  }
  expect(await (await redeem({}, { "Sec-Fetch-Site": "cross-site" })).text()).toContain("cross-origin");
  expect(await (await redeem()).json()).toMatchObject({ user: JANE });
  const replayed = await redeem();
  expect([replayed.status(), replayed.headers()["set-cookie"]]).toEqual([403, undefined]);
  expect(await replayed.text()).toContain("invalid_grant");
});

test("the sign-in page says why a sign-in failed", async ({ page }) => {
  await attempt(page, "");
  await expect(page.getByRole("alert")).toContainText("the user declined");
  await attempt(page, "unverified");
  await expect(page.getByRole("alert")).toContainText('"email_verified" of the ID token must be true');
  for (const [changes, reason] of [
    [{ certificateAuthority: undefined }, "invalid peer certificate"],
    [{ issuerURL: `${idp.issuer}/` }, "unexpected issuer"],
    [{ issuerURL: `${idp.issuer}/moved` }, "302"],
    [{ issuerURL: `${idp.issuer}/huge` }, "length limit exceeded"],
    [{ clientSecretRef: { namespace: "default", name: "missing" } }, "spec.clientSecretRef"],
  ] as const) {
    configure(changes);
    await ssoButton(page).click();
    await expect(page.getByRole("alert")).toContainText(reason);
  }
});

test("no claim becomes a built-in identity", async ({ page, request }) => {
  await attempt(page, "mallory");
  await expect(page.getByText("corp:mallory@example.com", { exact: true }).first()).toBeVisible();
  expect(await status(request, await cookieOf(page))).toBe(403);
  const forged = bearer(idp.mint({ email: "admin", groups: "system:masters" }));
  expect(await (await request.get(`${api}/sign-in`, { headers: forged })).json()).toEqual({
    user: "corp:admin",
    groups: ["corp:system:masters", "system:authenticated"],
    namespaces: [],
  });
  for (const prefix of ["", "sys", "system:", "token:"]) {
    expect(() => demo.kubectl(["apply", "-f", "-"], manifest({ groupsPrefix: prefix }))).toThrow(/spec.groupsPrefix/);
  }
  expect(() => demo.kubectl(["apply", "-f", "-"], manifest({ issuerURL: "http://127.0.0.1:1" }))).toThrow(
    /spec.issuerURL/,
  );
  demo.kubectl(["create", "clusterrole", "providers", "--verb=*", "--resource=oidcproviders"]);
  demo.kubectl(["create", "clusterrolebinding", "providers", "--clusterrole=providers", "--user=eve"]);
  expect(() => demo.kubectl(["--as=eve", "apply", "-f", "-"], manifest({ displayName: "Eve" }))).toThrow(
    /may not impersonate/,
  );
});

test("bearer ID tokens are checked as kube-apiserver checks them", async ({ request }) => {
  configure({ audiences: ["kubernetes"], requiredClaims: { hd: "example.com" } });
  const mint = (claims: object = {}, header: object = {}) => idp.mint({ hd: "example.com", ...claims }, header);
  for (const aud of ["dashboard", "cli", ["other", "kubernetes"]])
    expect(await status(request, bearer(mint({ aud })))).toBe(200);
  const now = Math.floor(Date.now() / 1000);
  const unsigned = (token: string) => token.slice(0, token.lastIndexOf(".") + 1);
  const rejected: [string, string][] = [
    [mint({ aud: "other" }), "must contain one of the audiences"],
    [mint({ iss: "https://127.0.0.1:1" }), "no OIDCProvider has the ID token's issuer"],
    [mint({ exp: now - 1 }), "the ID token has expired"],
    [mint({ nbf: now + 3000 }), "is in the future"],
    [mint({ hd: "example.net" }), "spec.requiredClaims"],
    [mint({ email_verified: false }), "verify the address"],
    [unsigned(mint({}, { alg: "none" })), "public-key algorithm"],
    [mint({}, { alg: "HS256" }), "public-key algorithm"],
    [`${unsigned(mint({ groups: ["admins"] }))}${mint().split(".")[2]}`, "not signed by a key of the provider"],
  ];
  for (const [token, reason] of rejected) {
    // An address with many recent failures gets 429.
    await expect.poll(() => status(request, bearer(token)), reason).toBe(401);
  }
  await audited(...rejected.map(([, reason]) => [reason]));
  const watch = await request.get(`${api}${ROUTES}?watch=true`, {
    headers: bearer(mint({ exp: Math.floor(Date.now() / 1000) + 3 })),
  });
  expect(await watch.text(), "a watch ends with its token").toContain('"code":401');
});

test("rotated keys work at once, and withdrawn ones stop", async ({ page, request }) => {
  const old = bearer(idp.mint());
  expect(await status(request, old)).toBe(200);
  idp.rotateKey();
  expect(await status(request, bearer(idp.mint()))).toBe(200);
  await expect.poll(() => status(request, old)).toBe(401);
  idp.rotateKey();
  await signInAsJane(page);
});

test("a session ends when it expires, and when the provider's spec changes", async ({ page }) => {
  await signInAsJane(page);
  configure({ sessionLifetime: "8s" });
  await expect(page.getByRole("alert")).toContainText("Your sign-in has expired");
  const finished = page.waitForResponse("**/sign-in/oidc/callback");
  await attempt(page, "jane");
  expect((await finished).status()).toBe(200);
  expect(sessions(), "a sign-in deletes the sessions that have ended").toHaveLength(1);
  await expect(ssoButton(page)).toBeVisible();
});

test("a session is checked with the provider, and ends when its user is disabled", async ({ page, request }) => {
  configure({ scopes: [...SCOPES, "offline_access"] });
  idp.idTokenLifetime = 4;
  await signInAsJane(page);
  const [cookie, before] = [await cookieOf(page), idp.refreshes];
  // The provider rotates refresh tokens, and would end the grant if two nodes used the same one.
  const everywhere = () => Promise.all(demo.nodes.map((node) => status(request, cookie, node.api)));
  await expect
    .poll(async () => [await everywhere(), idp.refreshes >= before + 2], { timeout: 60_000 })
    .toEqual([[200, 200, 200], true]);
  idp.hasDisabledAccounts = true;
  await expect.poll(() => status(request, cookie), { timeout: 60_000 }).toBe(401);
  await expect(page.getByRole("alert")).toContainText("Your sign-in has expired");
});

test("a session ends on Dex's refusals", async ({ page, request }) => {
  configure({ scopes: [...SCOPES, "offline_access"] });
  idp.idTokenLifetime = 4;
  for (const code of [400, 500]) {
    idp.refusal = null;
    await signInAsJane(page);
    const cookie = await cookieOf(page);
    idp.refusal = [code, "invalid_request"];
    await expect.poll(() => status(request, cookie), { timeout: 60_000 }).toBe(401);
    await expect(page.getByRole("alert")).toContainText("Your sign-in has expired");
  }
});

test("a session outlasts a fault of the provider, but for at most an hour", async ({ page, request }) => {
  configure({ scopes: [...SCOPES, "offline_access"] });
  idp.idTokenLifetime = 4;
  await signInAsJane(page);
  const [cookie, [session = ""]] = [await cookieOf(page), sessions()];
  idp.refusal = [503, "temporarily_unavailable"];
  await expect
    .poll(async () => [await status(request, cookie), idp.refusals > 0], { timeout: 60_000 })
    .toEqual([200, true]);
  const annotation = "guideway.dev/oidc-confirm-by";
  const { metadata } = JSON.parse(demo.kubectl(["get", session, "-o", "json"])) as {
    metadata: { annotations: Record<string, string> };
  };
  const now = Math.ceil(Date.now() / 1000);
  expect(Number(metadata.annotations[annotation])).toBeLessThanOrEqual(now + 3600);
  expect(await status(request, cookie)).toBe(200);
  demo.kubectl(["annotate", "--overwrite", session, `${annotation}=${now - 2}`]);
  await expect.poll(() => status(request, cookie)).toBe(401);
});

test("authorization parameters are added, and an empty one is left out", async ({ page }) => {
  configure({ scopes: [...SCOPES, "offline_access"], authorizationParameters: { access_type: "offline", prompt: "" } });
  const authorization = page.waitForRequest(`${idp.issuer}/auth?*`);
  await signInAsJane(page);
  const { searchParams } = new URL((await authorization).url());
  expect([searchParams.get("access_type"), searchParams.get("prompt")]).toEqual(["offline", null]);
  expect(() => configure({ authorizationParameters: { redirect_uri: "https://example.com" } })).toThrow(
    /spec.authorizationParameters/,
  );
});

test("a user has at most 16 sessions, and an administrator can revoke one", async ({ page }) => {
  await signInAsJane(page);
  const [oldest = ""] = sessions();
  const { metadata, ...token } = JSON.parse(demo.kubectl(["get", oldest, "-o", "json"])) as {
    metadata: { labels: object; annotations: object };
  };
  const items = Array.from({ length: 15 }, (_, index) => ({
    ...token,
    metadata: { name: `copy${index}`, labels: metadata.labels, annotations: metadata.annotations },
  }));
  demo.kubectl(["--server", api, "create", "-f", "-"], JSON.stringify({ apiVersion: "v1", kind: "List", items }));
  await signInAsJane(page);
  const kept = sessions();
  expect(kept).toHaveLength(16);
  expect(kept).not.toContain(oldest);
  const newest = kept.find((name) => !name.includes("/copy")) ?? "";
  demo.guideway(["token", "revoke", newest.slice(newest.indexOf("/") + 1)]);
  await expect(page.getByRole("alert")).toContainText("Your sign-in has expired or was revoked");
});

test("guideway login gives guideway and kubectl a kubeconfig that refreshes itself", async ({ page }) => {
  await expect(run(binary, ["login", ...firstLogin(), "--kubeconfig", demo.kubeconfig])).rejects.toThrow(
    /would replace its credentials/,
  );
  // Within the refresh margin, so that every use refreshes it.
  idp.idTokenLifetime = 29;
  const { done, instruction } = login(...firstLogin(), "--no-browser");
  const { url } = await instruction(0);
  expect(url).not.toContain("offline_access");
  const redirect = new URL(url).searchParams.get("redirect_uri") ?? "";
  expect((await page.request.get(`${redirect}?code=stray&state=stray`)).status()).toBe(400);
  await page.goto(url);
  await allow(page, "jane");
  // This provider gives a refresh token only for offline access, with consent.
  await page.goto((await instruction(1)).url);
  await allow(page, "jane");
  expect((await done).stdout).toContain(`Signed in as ${JANE}`);
  const cache = join(directory, "guideway/kubeconfig.oidc.json");
  expect(statSync(cache).mode & 0o777).toBe(0o600);

  const before = readFileSync(cache, "utf8");
  const [whoami, routes] = await Promise.all([
    run("kubectl", ["auth", "whoami"]),
    run(binary, ["get", "tcproutes", "-A"]),
    run(binary, ["status"]),
  ]);
  expect(whoami.stdout).toContain(JANE);
  expect(routes.stdout).toContain("NAMESPACE");
  expect(readFileSync(cache, "utf8")).not.toBe(before);
  await run(binary, ["ban", "192.0.2.7", "--for", "1m"]);
  await audited([JANE, "bans"]);

  await run(binary, ["logout"]);
  expect(idp.revocations).toBe(1);
  await expect(run("kubectl", ["auth", "whoami"])).rejects.toThrow(/run `guideway login`/);
  await expect(run(binary, ["status"])).rejects.toThrow(/run `guideway login`/);
});

test("guideway login --device needs no local browser", async ({ page }) => {
  const { done, instruction } = login(...firstLogin(), "--device", "--offline-access");
  const { url, code } = await instruction(0);
  await page.goto(url);
  await page.getByRole("textbox").fill(code);
  await page.getByRole("button", { name: "Continue" }).click();
  await page.getByRole("button", { name: "Confirm" }).click();
  await allow(page, "jane");
  expect((await done).stdout).toContain(`Signed in as ${JANE}`);
  expect((await run("kubectl", ["auth", "whoami"])).stdout).toContain("corp:operators");
});

test("while the provider is down, sessions survive failover and other credentials work", async ({
  page,
  request,
  browser,
}) => {
  const serving = demo.nodes.find((node) => node.api === api);
  if (!serving) throw new Error(`no node serves ${api}`);
  await Promise.all([page.waitForResponse("**/sign-in/pass", { timeout: 120_000 }), signInAsJane(page)]);
  // Now the page has its hand-off ticket, and knows the nodes.
  await expect(page.getByText(`Served by ${serving.name}`)).toBeVisible();
  idp.down = true;
  expect(await status(request, bearer(idp.mint())), "the keys are cached").toBe(200);
  expect(await status(request, bearer(idp.mint({}, { kid: "unknown" })))).toBe(503);
  const second = await browser.newPage({ ignoreHTTPSErrors: true });
  await fromDist(second);
  await second.goto(`${api}/ui/`);
  await ssoButton(second).click();
  await expect(second.getByRole("alert")).toContainText('OIDCProvider "corp" is unavailable');
  await signIn(second, demo);
  await second.close();
  const endpoint = createServer((socket) => socket.on("error", () => undefined).end("hello"));
  await once(endpoint.listen(0, serving.address).unref(), "listening");
  const port = await freePort(serving.address);
  demo.guideway([
    "expose",
    "hello",
    "--port",
    `${port}`,
    "--check",
    "none",
    "--to",
    `${serving.address}:${portOf(endpoint)}`,
  ]);
  expect(await text(createConnection(port, serving.address)), "traffic flows").toBe("hello");

  process.kill(serving.pid, "SIGKILL");
  await expect(page.getByText(`${serving.name} is unreachable, so the dashboard moved`)).toBeVisible();
  await expect(page.getByText(JANE, { exact: true }).first()).toBeVisible();
  const survivor = new URL(page.url()).origin;
  expect(survivor).not.toBe(api);
  expect(await status(request, await cookieOf(page), survivor)).toBe(200);

  idp.down = false;
  await expect.poll(() => status(request, bearer(idp.mint()), survivor)).toBe(200);
});
