// Rebalancing a route from the dashboard, with clients that reconnect.
import { createConnection } from "node:net";
import { type Locator, expect, test } from "@playwright/test";
import { violationsInBothThemes } from "./accessibility";
import { type Demo, fromDist, signIn, startDemo } from "./demo";
import { sidewaysScrolling } from "./layout";
import { freePort, holder } from "./tcp";

let demo: Demo;

test.beforeAll(async () => {
  test.setTimeout(180_000);
  demo = await startDemo();
});

test.afterAll(async () => {
  await demo?.stop();
});

const cells = (table: Locator, address: string) =>
  table.getByRole("row").filter({ hasText: address }).getByRole("cell");

test("a route is rebalanced, with its connections before and after", async ({ page }) => {
  const host = demo.nodes[0]?.address ?? "";
  const [first, second, port] = await Promise.all([holder(host), holder(host), freePort(host)]);
  const expose = (...endpoints: string[]) =>
    demo.guideway([
      "expose",
      "pool",
      "--port",
      `${port}`,
      "--check",
      "none",
      ...endpoints.flatMap((address) => ["--to", address]),
    ]);
  const clients = new AbortController();
  const connect = () => {
    if (clients.signal.aborted) return;
    createConnection({ host, port })
      .on("error", () => undefined)
      .on("close", connect)
      .resume()
      .unref();
  };
  try {
    expose(first.address);
    for (let client = 0; client < 40; client += 1) connect();
    await expect.poll(() => first.open.size).toBe(40);
    expose(first.address, second.address);

    await fromDist(page);
    await signIn(page, demo);
    await page.getByRole("link", { name: "Services", exact: true }).click();
    await page.getByRole("link", { name: "default/pool" }).click();
    await page.getByRole("button", { name: "Rebalance default/pool" }).click();
    const dialog = page.getByRole("dialog");
    await expect(dialog).toContainText("Closes 18 connections, idle ones first");
    await expect(cells(dialog, first.address)).toHaveText([first.address, "20", "40", "22"]);
    await expect(cells(dialog, second.address)).toHaveText([second.address, "20", "0", "18"]);
    await page.screenshot({ path: "test-results/pages/rebalance-preview.png" });
    expect(await violationsInBothThemes(page)).toEqual([]);
    expect(second.open.size).toBe(0);

    await dialog.getByRole("button", { name: "Start the rebalance" }).click();
    const panel = page.getByRole("region", { name: "Rebalance default/tcproute-pool" });
    await expect(panel).toContainText("Rebalance: Balanced");
    await expect(cells(panel, first.address)).toHaveText([first.address, "20", "40", "22"]);
    await expect.poll(() => [first.open.size, second.open.size]).toEqual([22, 18]);
    await panel.scrollIntoViewIfNeeded();
    await page.screenshot({ path: "test-results/pages/rebalance-result.png" });
    expect(await violationsInBothThemes(page)).toEqual([]);
    await page.setViewportSize({ width: 390, height: 800 });
    expect(await page.evaluate(sidewaysScrolling)).toEqual([]);
    await panel.getByRole("button", { name: "Dismiss" }).click();
    await expect(panel).toBeHidden();
  } finally {
    clients.abort();
  }
});
