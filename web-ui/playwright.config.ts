// Drives Debian's Chromium against a real demo under load; `scripts/ui.sh --e2e` says where the browser is.
import { defineConfig } from "@playwright/test";

const soak = process.env.GUIDEWAY_SOAK === "1";

export default defineConfig({
  testDir: "e2e",
  outputDir: "test-results/traces",
  // One demo, one page: each test goes on where the one before has left it.
  workers: 1,
  fullyParallel: false,
  retries: 0,
  timeout: 300_000,
  expect: { timeout: 60_000 },
  reporter: [["list"]],
  testIgnore: [
    ...(soak ? [] : ["**/huge-table.spec.ts", "**/many-sessions.spec.ts", "**/ten-dashboards.spec.ts"]),
    ...(process.env.KEYCLOAK_HOME ? [] : ["**/keycloak.spec.ts"]),
    // Rust tests start the clusters for these, and run them.
    ...(process.env.GUIDEWAY_DASHBOARD ? [] : ["**/kubernetes.spec.ts", "**/host-problems.spec.ts", "**/on-call.spec.ts", "**/roles.spec.ts", "**/rankings.spec.ts"]),
  ],
  use: {
    actionTimeout: 60_000,
    ignoreHTTPSErrors: true,
    viewport: { width: 1280, height: 800 },
    // Recording a trace is slow; ask for one with `--trace retain-on-failure`.
    screenshot: "only-on-failure",
    launchOptions: {
      executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
      // Root has no namespace of its own for the sandbox; what is loaded is our own.
      args: process.getuid?.() === 0 ? ["--no-sandbox"] : [],
    },
  },
});
