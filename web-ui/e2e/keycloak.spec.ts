// Single sign-on against a stock realm of Keycloak, set up as the manual says. scripts/test-keycloak.sh runs this.
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { type APIRequestContext, type Page, expect, test } from "@playwright/test";
import { parse } from "yaml";
import { type Demo, binary, startDemo } from "./demo";
import { certificates } from "./oidc";
import { freePort } from "./tcp";

const JANE = "corp:jane@example.com";

let demo: Demo;
let keycloak: ChildProcess;
let directory: string;
let origin: string;

async function admin(request: APIRequestContext, method: string, path: string, data?: object) {
  const form = { grant_type: "password", client_id: "admin-cli", username: "admin", password: "admin" };
  const token = (await (
    await request.post(`${origin}/realms/master/protocol/openid-connect/token`, { form })
  ).json()) as { access_token: string };
  const response = await request.fetch(`${origin}/admin/realms${path}`, {
    method,
    data,
    headers: { Authorization: `Bearer ${token.access_token}` },
  });
  expect(response.ok(), await response.text()).toBe(true);
}

function realm(dashboard: string): object {
  const config = { "claim.name": "groups", "full.path": "false", "id.token.claim": "true" };
  const common = {
    protocolMappers: [
      { name: "groups", protocol: "openid-connect", protocolMapper: "oidc-group-membership-mapper", config },
    ],
  };
  const attributes = { "pkce.code.challenge.method": "S256", "oauth2.device.authorization.grant.enabled": "true" };
  const profile = { email: "jane@example.com", emailVerified: true, firstName: "Jane", lastName: "Example" };
  return {
    realm: "staff",
    enabled: true,
    // Within the refresh margin of `guideway login`, and so that sessions are checked often.
    accessTokenLifespan: 10,
    groups: [{ name: "operators" }],
    // She lacks the role offline_access.
    users: [
      {
        id: "jane",
        username: "jane",
        enabled: true,
        ...profile,
        groups: ["operators"],
        credentials: [{ type: "password", value: "secret" }],
      },
    ],
    clients: [
      { ...common, clientId: "guideway", secret: "secret", redirectUris: [dashboard] },
      {
        ...common,
        clientId: "guideway-cli",
        publicClient: true,
        redirectUris: ["http://127.0.0.1/callback"],
        attributes,
      },
    ],
  };
}

test.beforeAll(async ({ request }) => {
  test.setTimeout(600_000);
  directory = mkdtempSync(join(tmpdir(), "guideway-keycloak-"));
  const { authority } = certificates(directory);
  const [https, http] = [await freePort("127.0.0.1"), await freePort("127.0.0.1")];
  origin = `https://127.0.0.1:${https}`;
  const tls = [`--https-certificate-file=${directory}/idp.crt`, `--https-certificate-key-file=${directory}/idp.key`];
  const env = { ...process.env, KC_BOOTSTRAP_ADMIN_USERNAME: "admin", KC_BOOTSTRAP_ADMIN_PASSWORD: "admin" };
  const flags = [
    "start-dev",
    "--db=dev-mem",
    "--http-host=127.0.0.1",
    `--http-port=${http}`,
    `--https-port=${https}`,
    ...tls,
  ];
  keycloak = spawn(`${process.env.KEYCLOAK_HOME}/bin/kc.sh`, flags, { env, stdio: "ignore" });
  demo = await startDemo({ traffic: false });
  const isUp = () =>
    request.get(`${origin}/realms/master`).then(
      (response) => response.ok(),
      () => false,
    );
  await expect.poll(isUp, { timeout: 500_000 }).toBe(true);
  await admin(request, "POST", "", realm(`${new URL(demo.dashboard).origin}/ui/`));
  const manual = /```yaml\n([^`]+)```/.exec(readFileSync("../docs/tasks/sso.md", "utf8"))?.[1] ?? "";
  const provider = parse(manual) as { spec: object };
  Object.assign(provider.spec, { issuerURL: `${origin}/realms/staff`, certificateAuthority: authority });
  demo.kubectl(["create", "secret", "generic", "sso", "-n", "default", "--from-literal=clientSecret=secret"]);
  demo.kubectl(["create", "clusterrolebinding", "operators", "--clusterrole=operator", "--group=corp:operators"]);
  demo.kubectl(["apply", "-f", "-"], JSON.stringify(provider));
});

test.afterAll(async () => {
  keycloak?.kill();
  await demo?.stop();
  rmSync(directory, { recursive: true, force: true });
});

const run = (args: string[]) =>
  promisify(execFile)(binary, args, {
    env: { ...process.env, XDG_CONFIG_HOME: directory, KUBECONFIG: join(directory, "guideway/kubeconfig") },
  });

async function enterPassword(page: Page): Promise<void> {
  await page.locator("#username").fill("jane");
  await page.locator("#password").fill("secret");
  await page.getByRole("button", { name: "Sign In" }).click();
}

for (const flag of ["--no-browser", "--device"]) {
  test(`login ${flag} refreshes itself, and ends with the administrator's logout`, async ({ page, request }) => {
    const config = parse(readFileSync(demo.kubeconfig, "utf8")) as { clusters: { cluster: Record<string, string> }[] };
    writeFileSync(
      join(directory, "ca.crt"),
      Buffer.from(config.clusters[0]?.cluster["certificate-authority-data"] ?? "", "base64"),
    );
    const done = run([
      "login",
      flag,
      "--server",
      new URL(demo.dashboard).origin,
      "--certificate-authority",
      join(directory, "ca.crt"),
    ]);
    let printed = "";
    done.child.stderr?.on("data", (piece: string) => (printed += piece));
    await Promise.race([expect.poll(() => printed).toContain("\n"), done]);
    const words = printed.trim().split(" ");
    await page.goto(words.find((word) => word.startsWith("https://")) ?? "");
    if (flag === "--device") {
      await page.getByRole("textbox").fill(words.at(-1) ?? "");
      await page.getByRole("button", { name: "Submit" }).click();
    }
    await enterPassword(page);
    if (flag === "--device") await page.getByRole("button", { name: "Yes" }).click();
    expect((await done).stdout).toContain(`Signed in as ${JANE}`);
    expect((await run(["get", "tcproutes", "-A"])).stdout).toContain("NAMESPACE");
    await admin(request, "POST", "/staff/users/jane/logout");
    await expect.poll(() => run(["get", "tcproutes"]).then(() => "", String)).toContain("run `guideway login`");
  });
}

test("a disabled user's dashboard session ends", async ({ page, request }) => {
  await page.goto(`${new URL(demo.dashboard).origin}/ui/`);
  await page.getByRole("button", { name: "Sign in with Example Corp" }).click();
  await enterPassword(page);
  await expect(page.getByText(JANE, { exact: true }).first()).toBeVisible();
  const sealed = () =>
    demo.kubectl([
      "get",
      "apitokens",
      "-l",
      "guideway.dev/oidc-provider",
      "-o",
      "jsonpath={..guideway\\.dev/oidc-refresh-token}",
    ]);
  const [first, poke] = [sealed(), () => page.evaluate(async () => (await fetch("/sign-in")).status)];
  await expect.poll(async () => [await poke(), sealed() === first]).toEqual([200, false]);
  await admin(request, "PUT", "/staff/users/jane", { enabled: false });
  // The page reloads when it notices the end, which can interrupt a request.
  await expect.poll(() => poke().catch(String)).toBe(401);
  await expect(page.getByRole("button", { name: "Sign in with Example Corp" })).toBeVisible();
});
