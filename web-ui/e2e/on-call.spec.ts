// From a line in a database's log to its client, through a power cut. chaos-tests/tests/install/three_boxes/on_call.rs builds the cluster.
import { type Page, expect, test } from "@playwright/test";
import { fromDist, signIn } from "./demo";

test.use({ ignoreHTTPSErrors: false });

const given = (name: string): string => process.env[`GUIDEWAY_${name}`] ?? "";

async function shots(page: Page, name: string): Promise<void> {
  for (const [variant, colorScheme, width] of [
    ["phone", "light", 390],
    ["dark", "dark", 1280],
    ["light", "light", 1280],
  ] as const) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 1000 });
    await page.screenshot({ path: `test-results/pages/on-call-${name}-${variant}.png`, fullPage: true });
  }
}

test("an operator follows a client from the database's log through a power cut", async ({ page }) => {
  const follow = (name: string) => page.getByRole("link", { name, exact: true }).first().click();
  const rate = async () => Number(/([\d.]+) B\/s/.exec(await page.locator(".stats > *").first().innerText())?.[1]);
  // The client sends 100 bytes every half second.
  const isSteady = () => expect.poll(async () => Math.abs((await rate()) - 200)).toBeLessThan(40);
  await fromDist(page);
  await signIn(page, { dashboard: given("DASHBOARD"), token: given("TOKEN") });

  await follow("Sessions");
  await page.getByLabel("Search sessions").fill(given("LOGGED"));
  await expect(page.getByTestId("total")).toHaveText("1 active session");
  await shots(page, "sessions");
  await page.getByRole("link", { name: /^192\.0\.2\.4:/ }).click();
  await expect(page.getByTestId("survival")).toHaveText(/^yes/);
  await expect(page.getByTestId("node")).toHaveText(given("OWNER"));
  await isSteady();
  await shots(page, "session");

  process.stdout.write("cut the power\n");
  await expect(page.getByTestId("node")).not.toHaveText(given("OWNER"));
  await isSteady();
  expect(new URL(page.url()).host).toBe(new URL(given("DASHBOARD")).host);
  await expect(page.getByText(given("LOGGED"))).toBeVisible();

  process.stdout.write("restore the power\n");
  const session = page.url();
  await follow("Cluster");
  await expect(page.getByRole("table", { name: "Nodes" }).getByText("live", { exact: true })).toHaveCount(3);
  await page.getByRole("button", { name: "Move 192.0.2.100" }).click();
  await page.getByLabel("New owner").selectOption(given("OWNER"));
  await expect(page.getByTestId("blast")).not.toContainText("Querying");
  await shots(page, "move");
  await page.getByRole("button", { name: "Cancel" }).click();

  await follow("Services");
  await follow("default/postgres");
  await expect(page.getByRole("img", { name: "Throughput", exact: true }).locator(".u-legend")).toContainText(
    /from clients:?\s*\d+ B\/s/,
  );
  await shots(page, "service");
  await page.getByRole("button", { name: "Add a server to postgres" }).click();
  await page.getByLabel("Address and port").fill("192.0.2.4:5433");
  await page.getByRole("button", { name: "Add", exact: true }).click();
  await expect(page.locator('[data-endpoint="192.0.2.4:5433"]').getByTestId("reason")).toContainText("refused");
  await shots(page, "server-down");
  await follow("Overview");
  await shots(page, "overview");

  await page.goto(session);
  await page.getByRole("button", { name: "Close session" }).click();
  await page.getByRole("button", { name: "Confirm close" }).click();
  await expect(page.getByRole("heading", { level: 1, name: "Sessions" })).toBeVisible();
  await page.goto(session);
  await page.reload();
  await expect(page.getByRole("table", { name: "Closed sessions" })).toContainText(
    new RegExp(`killed.*${given("LOGGED")}.*192.0.2.4:5432`),
  );
  await shots(page, "ended");

  await follow("Cluster");
  await page.getByRole("button", { name: "Move 192.0.2.100" }).click();
  await page.getByLabel("New owner").selectOption(given("OWNER"));
  await page.getByRole("button", { name: "Move the address" }).click();
  await expect(page.getByRole("table", { name: "Floating addresses" }).locator('[data-label="Owner"]')).toHaveText(
    new RegExp(`^${given("OWNER")}`),
  );
});
