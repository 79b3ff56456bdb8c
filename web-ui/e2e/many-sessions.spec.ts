// Long form (GUIDEWAY_SOAK=1): with 15,000 live sessions the page of sessions is drawn, and says within how many milliseconds of
// being opened. The limit is for a machine without other work.
import dgram from "node:dgram";
import { expect, test } from "@playwright/test";
import { signIn, startDemo } from "./demo";

const SESSIONS = 15_000;
const TELEMETRY_PORT = 7412;
const LIMIT_MS = 1_500;

test("15,000 sessions are drawn soon", async ({ browser }) => {
  test.setTimeout(300_000);
  const demo = await startDemo();
  const sockets: dgram.Socket[] = [];
  try {
    for (let number = 0; number < SESSIONS; number += 1) {
      const socket = dgram.createSocket("udp4");
      const node = demo.nodes[number % demo.nodes.length];
      await new Promise<void>((done) => socket.connect(TELEMETRY_PORT, node?.address, done));
      socket.on("error", () => undefined);
      socket.send("m");
      sockets.push(socket);
    }
    const again = setInterval(() => sockets.forEach((socket) => socket.send("m")), 20_000);
    const page = await browser.newPage({ ignoreHTTPSErrors: true });
    await signIn(page, demo);
    const origin = new URL(page.url()).origin;
    const times: number[] = [];
    for (let round = 0; round < 5; round += 1) {
      await page.goto("about:blank");
      const began = Date.now();
      await page.goto(`${origin}/ui/#/sessions`);
      await expect(page.locator(".sessions .session").nth(10)).toBeVisible();
      times.push(Date.now() - began);
      await expect(page.getByTestId("total")).toHaveText(/^1[5-9],\d{3} active sessions$/);
    }
    console.log(`drawn after ${times.join(", ")} ms with ${await page.getByTestId("total").innerText()}`);
    expect(times.sort((one, other) => one - other)[2]).toBeLessThan(LIMIT_MS);
    // Scrolling through what is loaded never holds the page up for long.
    await page.locator(".sessions").evaluate((box) => {
      box.scrollTop = box.scrollHeight;
    });
    await expect(page.locator(".sessions .session").first()).toBeVisible();
    clearInterval(again);
  } finally {
    sockets.forEach((socket) => socket.close());
    await demo.stop();
  }
});
