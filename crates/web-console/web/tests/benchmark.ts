/** The browser's part of tests/console/bench. Every run has a new kubectl process and an empty cache. */
import type { Page } from "@playwright/test";
import { link, screenshot, test } from "./fixtures";

const RUNS = Number(process.env.RUNS);
const SCROLLED_FRAMES = 60;

/** Milliseconds since navigation began, at the first frame that has a match. */
async function painted(page: Page, selector: string): Promise<number> {
  await page.waitForFunction((selector) => document.querySelector(selector), selector);
  return page.evaluate(() => performance.now());
}

function scrollFrames(page: Page): Promise<number[]> {
  return page.getByRole("grid").evaluate(async (grid, count) => {
    const frames = [];
    let last = await new Promise(requestAnimationFrame);
    while (frames.length < count) {
      grid.scrollTop += 120;
      const now = await new Promise(requestAnimationFrame);
      frames.push(now - last);
      last = now;
    }
    return frames;
  }, SCROLLED_FRAMES);
}

test("console", async ({ browser, startConsole }) => {
  const results: Record<string, number[]> = {};
  const record = (name: string, ...values: number[]) => (results[name] ??= []).push(...values);
  const allRows = `[aria-rowcount="${Number(process.env.PODS) + 1}"]`;
  for (let run = 0; run < RUNS; run++) {
    const page = await browser.newPage();
    // A new window keeps the browser busy for a moment.
    await page.waitForTimeout(2000);
    const measure = async (action: () => Promise<void>, milestones: Record<string, string>) => {
      const start = await page.evaluate(() => performance.now());
      await action();
      for (const [name, selector] of Object.entries(milestones))
        record(name, (await painted(page, selector)) - start);
    };
    const launched = performance.now();
    await page.goto((await startConsole()).url(), { waitUntil: "commit" });
    for (const [name, selector] of [
      ["navigation", "nav a"],
      ["first view with its problems", "article"],
    ]) {
      await painted(page, selector);
      record(`from launch to ${name}`, performance.now() - launched);
    }
    await screenshot(page, "large-problems");
    const pods = await link(page, "Pods").elementHandle();
    await measure(() => pods.dispatchEvent("click"), {
      "Pods, first rows": "[role=gridcell]",
      "Pods, all rows": allRows,
    });
    record("frame while scrolling", ...(await scrollFrames(page)));
    await measure(() => page.locator("[role=columnheader] button").first().dispatchEvent("click"), {
      "sort by name": "[aria-sort]",
    });
    await measure(() => page.locator(".filter input").fill("backoff"), {
      filter: `[role=grid]:not(${allRows})`,
    });
    await screenshot(page, "large-pods");
    await measure(() => page.locator("[href$=map]").dispatchEvent("click"), { map: ".map a" });
    await screenshot(page, "large-map");
    await page.close();
  }
  for (const [name, values] of Object.entries(results)) {
    const sorted = values.map(Math.round).sort((a, b) => a - b);
    console.log(`console, ${name}: median ${sorted[sorted.length >> 1]} ms, worst ${sorted.at(-1)} ms`);
  }
});
