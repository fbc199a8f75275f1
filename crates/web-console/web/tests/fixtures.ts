import { test as base, expect, type Locator, type Page } from "@playwright/test";
import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { createInterface } from "node:readline";

export { expect };

export interface RunningConsole {
  origin: string;
  token: string;
  process: ChildProcess;
  url: (query?: string) => string;
}

interface Fixtures {
  startConsole: (...flags: string[]) => Promise<RunningConsole>;
  /** Starts a console and opens it with a query. */
  open: (query?: string, ...flags: string[]) => Promise<RunningConsole>;
}

export const test = base.extend<Fixtures>({
  // eslint-disable-next-line no-empty-pattern -- Playwright reads a fixture's dependencies from this pattern.
  startConsole: async ({}, use) => {
    const started: ChildProcess[] = [];
    await use(async (...flags) => {
      const child = spawn("kubectl", ["console", ...flags]);
      started.push(child);
      for await (const line of createInterface(child.stdout)) {
        const { origin, hash } = new URL(line);
        return {
          origin,
          token: hash.replace("#token=", ""),
          process: child,
          url: (query = "") => `${origin}/?${query}${hash}`,
        };
      }
      throw new Error(`kubectl console failed: ${await child.stderr.toArray()}`);
    });
    started.forEach((child) => child.kill());
  },
  open: async ({ page, startConsole }, use) => {
    const faults: string[] = [];
    page.on("pageerror", (error) => faults.push(error.message));
    page.on(
      "console",
      (message) => message.text().includes("Content Security Policy") && faults.push(message.text()),
    );
    await use(async (query, ...flags) => {
      const running = await startConsole(...flags);
      await page.goto(running.url(query));
      return running;
    });
    expect(faults).toEqual([]);
  },
});

/** Runs in namespace `shop`. Only the first argument is split at spaces. */
export function kubectl(words: string, ...rest: string[]): string {
  return execFileSync("kubectl", ["--namespace=shop", ...words.split(" "), ...rest], { stdio: "pipe" })
    .toString()
    .trim();
}

export function create(object: object): void {
  execFileSync("kubectl", ["create", "--namespace=shop", "--filename=-"], { input: JSON.stringify(object) });
}

export function storefrontPod(): string {
  return kubectl("get pods -l app=storefront -o jsonpath={.items[0].metadata.name}");
}

export function button(scope: Page | Locator, name: string): Locator {
  return scope.getByRole("button", { name, exact: true });
}

export function link(scope: Page | Locator, name: string): Locator {
  return scope.getByRole("link", { name, exact: true });
}

export async function confirm(page: Page, verb: string): Promise<void> {
  await button(page.getByRole("dialog"), verb).click();
  await expect(page.getByRole("dialog")).toBeHidden();
}

export async function screenshot(page: Page, name: string): Promise<void> {
  if (!process.env.SCREENSHOTS) return;
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${colorScheme}.png` });
  }
}
