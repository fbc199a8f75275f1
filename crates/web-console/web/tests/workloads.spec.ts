import type { Page } from "@playwright/test";
import { button, confirm, expect, kubectl, link, screenshot, storefrontPod, test } from "./fixtures";

async function replaceLine(page: Page, line: RegExp, text: string): Promise<void> {
  await page.locator(".cm-line", { hasText: line }).first().click();
  await page.keyboard.press("End");
  await page.keyboard.press("Shift+Home");
  await page.keyboard.insertText(text);
}

test("YAML is validated, shown as a diff, and saved despite status updates", async ({ page, open }) => {
  kubectl("label --overwrite service/checkout public=no code=010");
  await open("view=services&object=services/shop/checkout&tab=YAML");
  await replaceLine(page, /sessionAffinity: None/, "sessionAfinity: ClientIP");
  await button(page, "Review changes").click();
  await expect(page.getByRole("alert")).toContainText('unknown field "spec.sessionAfinity"');
  await screenshot(page, "yaml");
  await link(page, "Overview").click();
  const condition = {
    type: "Checked",
    status: "True",
    reason: "Test",
    message: "",
    lastTransitionTime: "2026-01-01T00:00:00Z",
  };
  kubectl(
    "patch service/checkout --subresource=status -p",
    JSON.stringify({ status: { conditions: [condition] } }),
  );
  await page.getByRole("cell", { name: "Checked" }).waitFor();
  await link(page, "YAML").click();
  await replaceLine(page, /sessionAfinity/, "sessionAffinity: ClientIP");
  await page.keyboard.press("Control+s");
  await expect(page.getByRole("deletion")).toHaveText(/sessionAffinity: None/);
  await screenshot(page, "yaml-diff");
  const stored = () =>
    kubectl("get service/checkout -o jsonpath={.spec.sessionAffinity},{..public},{..code}");
  expect(stored()).toBe("None,no,010");
  await confirm(page, "Save");
  expect(stored()).toBe("ClientIP,no,010");

  await page.locator(".cm-line", { hasText: "timeoutSeconds" }).waitFor();
  await replaceLine(page, /public: "no"/, "public: mine");
  kubectl("label --overwrite service/checkout public=theirs");
  await button(page, "Review changes").click();
  await expect(page.getByRole("alert")).toContainText("has been modified");
});

test("a shell runs commands, and a workload's logs follow them", async ({ page, open }) => {
  await open(`view=pods&object=pods/shop/${storefrontPod()}&tab=Terminal`);
  await button(page, "Start shell").click();
  const screen = page.locator(".xterm-rows");
  await expect(screen).toContainText("#");
  await page.keyboard.insertText("seq 300 > /proc/1/fd/1; echo größe $((6*7)) | tee /proc/1/fd/1; stty size");
  await page.keyboard.press("Enter");
  await expect(screen).toContainText(/größe 42\s*[1-9]\d+ [1-9]\d+/);
  await screenshot(page, "terminal");
  await link(page, "Logs").click();
  await expect(page.getByRole("log").getByText("größe 42")).toBeInViewport();
  await link(page, "Terminal").click();
  await page.locator(".xterm").click();
  await page.keyboard.type("exit\n");
  await expect(page.getByText("The shell has exited")).toBeVisible();

  await link(page, "Deployments").click();
  await link(page, "storefront").click();
  await link(page, "Logs").click();
  await page.getByLabel("Filter lines").fill("listening");
  await expect(page.getByRole("log").getByText("is listening")).toHaveCount(3);
  await button(page, "Scale").click();
  await page.getByLabel("Replicas").fill("4");
  await confirm(page, "Scale");
  await expect(page.getByRole("log").getByText("is listening")).toHaveCount(4);
  await screenshot(page, "logs");
});

test("a NetworkPolicy created from YAML is named by the connectivity check", async ({ page, open }) => {
  const { url } = await open("view=networkpolicies.networking.k8s.io&namespace=shop");
  const manifest =
    "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: deny-all}\nspec: {podSelector: {}}\n";
  await button(page, "Create NetworkPolicy").click();
  await page.getByLabel("YAML").fill(`${manifest}---\n${manifest}`);
  await button(page, "Create").click();
  await expect(page.getByRole("alert")).toContainText("exactly one object");
  await screenshot(page, "create");
  await page.getByLabel("YAML").fill(manifest);
  await confirm(page, "Create");

  await page.goto(url(`view=pods&object=pods/shop/${storefrontPod()}&tab=Connectivity`));
  await page.getByLabel("Destination").fill("checkout:80");
  await button(page, "Check").click();
  await expect(page.getByRole("article")).toContainText("deny-all");
  await screenshot(page, "connectivity");
  kubectl("delete networkpolicy deny-all");
  await button(page, "Check").click();
  await expect(page.getByRole("article")).toHaveClass(/good/);
});

test("usage is plotted for Nodes and Pods", async ({ page, open }) => {
  await open("view=usage");
  await expect(page.getByRole("figure", { name: "Memory" })).toHaveText([/\d[MG]i/, /\d[MG]i/]);
  await screenshot(page, "usage");
  await page.getByRole("link", { name: "shop/storefront" }).first().click();
  await expect(page.getByRole("complementary").getByRole("figure", { name: "Memory" })).toHaveText(/\dMi/);
  await screenshot(page, "pod");
  await link(page, "Pods").click();
  await expect(page.getByRole("grid")).toContainText(/\dMi/);
  await screenshot(page, "pods");
});

test("Nodes are cordoned and workloads restarted", async ({ page, open }) => {
  await open("view=nodes");
  await page.getByRole("grid").getByRole("link").first().click();
  for (const verb of ["Cordon", "Uncordon"]) {
    await button(page, verb).click();
    await confirm(page, verb);
    expect(kubectl("get nodes").includes("SchedulingDisabled")).toBe(verb === "Cordon");
  }
  await screenshot(page, "node");
  await button(page, "Delete").click();
  await expect(page.getByRole("dialog").locator("input:invalid")).toBeVisible();
  await confirm(page, "Cancel");
  await link(page, "Deployments").click();
  await link(page, "checkout").click();
  await button(page, "Restart").click();
  await confirm(page, "Restart");
  expect(kubectl("get deployment/checkout -o jsonpath={.spec.template}")).toContain("restartedAt");
  await link(page, "Events").click();
  await expect(page.getByRole("row").nth(1)).toContainText("checkout");
  await screenshot(page, "events");
});
