import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readlinkSync, statSync, writeFileSync } from "node:fs";
import { expect, kubectl, link, test } from "./fixtures";

test("the desktop's browser gets the token through a private file", async ({ page }, info) => {
  const home = info.outputPath();
  writeFileSync(`${home}/xdg-open`, '#!/bin/sh\nln -s "$1" "$HOME/opened"\n', { mode: 0o755 });
  const env = { ...process.env, HOME: home, DISPLAY: "mock", PATH: `${home}:${process.env.PATH}` };
  const terminal = spawn("script", ["--quiet", "--return", "--command=exec kubectl console", "/dev/null"], {
    env,
  });
  try {
    await expect.poll(() => existsSync(`${home}/opened`)).toBe(true);
    const file = readlinkSync(`${home}/opened`);
    expect(statSync(file).mode & 0o077).toBe(0);
    await page.goto(`file://${file}`, { waitUntil: "commit" });
    await expect(link(page, "Pods")).toBeVisible();
    expect(() => kubectl(`console --port=${new URL(page.url()).port}`)).toThrow(/cannot listen.*in use/);

    terminal.stdin.write("\x03");
    expect(await once(terminal, "exit")).toEqual([0, null]);
    expect(existsSync(file)).toBe(false);
  } finally {
    terminal.kill();
  }
});
