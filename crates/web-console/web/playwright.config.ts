import { defineConfig } from "@playwright/test";
import { execSync } from "node:child_process";

export default defineConfig({
  testDir: "tests",
  projects: [
    { name: "browser", testMatch: "*.spec.ts" },
    { name: "benchmark", testMatch: "benchmark.ts" },
  ],
  // The tests share a cluster, and some expect it to have no other test's faults.
  workers: 1,
  maxFailures: 3,
  forbidOnly: true,
  reporter: "list",
  timeout: 180_000,
  expect: { timeout: 45_000 },
  use: {
    viewport: { width: 1360, height: 820 },
    actionTimeout: 45_000,
    locale: "en-US",
    screenshot: "only-on-failure",
    launchOptions: {
      executablePath:
        process.env.CHROMIUM ??
        execSync("command -v chromium-headless-shell || command -v chromium").toString().trim(),
      args: [
        "--disable-gpu",
        "--disable-quic",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        "--no-proxy-server",
      ],
    },
  },
});
