// Nothing of a user outlasts their session, however it ends.
import { type Page, expect, test } from "@playwright/test";
import { type Demo, fromDist, signIn, startDemo } from "./demo";

const TYPED = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData: {password: hunter2}\n";

let demo: Demo;

test.beforeAll(async () => {
  test.setTimeout(180_000);
  demo = await startDemo({ traffic: false });
});
test.afterAll(() => demo.stop());

const tokenOf = (user: string): string => demo.guideway(["token", "create", user, "--role", "cluster-admin"]).trim();
const editor = (page: Page) => page.getByLabel("Manifests, as YAML");

function revoke(user: string): void {
  demo.guideway([
    "token",
    "revoke",
    demo.kubectl(["get", "apitokens", "-o", `jsonpath={.items[?(@.spec.user=="${user}")].metadata.name}`]),
  ]);
}

const endings: Record<string, (page: Page, user: string) => Promise<void>> = {
  "its token is revoked": async (page, user) => {
    revoke(user);
    await expect(page.getByRole("alert")).toContainText("Your sign-in has expired or was revoked");
    expect(await page.evaluate(() => JSON.stringify([sessionStorage, localStorage]))).not.toMatch(
      new RegExp(`hunter2|${user}`),
    );
    await signIn(page, demo);
  },
  "it ends while the tab shows another site": async (page, user) => {
    await page.goto("about:blank");
    revoke(user);
    await signIn(page, demo);
  },
  "somebody else signs in on another tab": async (page) => {
    await page.goto("about:blank");
    await page.context().clearCookies();
    await signIn(await page.context().newPage(), demo);
  },
};

for (const [index, [name, end]] of Object.entries(endings).entries()) {
  test(`the next user does not see a draft if ${name}`, async ({ page }) => {
    const user = `author${index}`;
    await fromDist(page);
    await signIn(page, demo, tokenOf(user));
    await page.goto(`${demo.dashboard}#/apply`);
    await editor(page).fill(TYPED);
    await page.reload();
    await expect(editor(page)).toHaveValue(TYPED);
    await end(page, user);
    await page.goto(`${demo.dashboard}#/apply`);
    await expect(editor(page)).toHaveValue(/name: example/);
  });
}
