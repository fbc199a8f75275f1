import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { pipeline } from "node:stream";
import { button, create, expect, kubectl, link, screenshot, test } from "./fixtures";

test("a custom resource gets a live table that sorts and filters", async ({ page, open }) => {
  const version = {
    name: "v1",
    served: true,
    storage: true,
    schema: { openAPIV3Schema: { type: "object", properties: { size: { type: "string" } } } },
    additionalPrinterColumns: [{ name: "Size", type: "string", jsonPath: ".size" }],
  };
  create({
    apiVersion: "apiextensions.k8s.io/v1",
    kind: "CustomResourceDefinition",
    metadata: { name: "caches.example.test" },
    spec: {
      group: "example.test",
      scope: "Namespaced",
      names: { kind: "Cache", plural: "caches" },
      versions: [version],
    },
  });
  kubectl("wait crd/caches.example.test --for=condition=Established");
  await open();
  await page.getByRole("button", { name: "More kinds" }).click();
  await link(page, "Caches").click();
  await expect(page.getByText("No Caches")).toBeVisible();
  await screenshot(page, "empty");
  for (const [name, size] of [
    ["large", "2Gi"],
    ["small", "512Mi"],
  ])
    create({
      apiVersion: "example.test/v1",
      kind: "Cache",
      metadata: { name, labels: { tier: name } },
      size,
    });
  const names = page.getByRole("grid").getByRole("link");
  await expect(names).toHaveText(["large", "small"]);
  await button(page, "Size").click();
  await expect(names).toHaveText(["small", "large"]);
  await page.keyboard.type("/!tier=small");
  await expect(names).toHaveText(["large"]);
  kubectl("delete cache large");
  await expect(page.getByText("Nothing matches")).toBeVisible();
});

test("the keyboard reaches namespaces, kinds, rows, tabs and search", async ({ page, open }) => {
  await open();
  await link(page, "Pods").waitFor();
  const choose = async (keys: string, option: RegExp) => {
    await page.keyboard.type(keys);
    await expect(page.getByRole("option", { selected: true })).toHaveText(option);
    await screenshot(page, "search");
    await page.keyboard.press("Enter");
  };
  await choose("nshop", /shop/);
  await choose(":deploy", /Deployments/);
  await link(page, "storefront").waitFor();
  await page.keyboard.type("jdj");
  await expect(page.getByRole("complementary")).toContainText(/Name: +storefront/);
  await screenshot(page, "describe");
  await page.keyboard.press("Escape");
  await expect(page.getByRole("complementary")).toBeHidden();
  await choose(":svc check", /checkoutService/);
  await expect(page.getByRole("complementary", { name: "Service checkout" })).toBeVisible();
  await choose(":payment", /payment-key/);
  await page.keyboard.press("?");
  await expect(page.getByRole("dialog")).toContainText("Filter the view");
  await screenshot(page, "shortcuts");
});

test("the theme follows the system until one is chosen", async ({ page, open }) => {
  await open();
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await page.emulateMedia({ colorScheme: "dark" });
  expect(await background()).not.toBe(light);
  await button(page, "Switch theme").click();
  await page.reload();
  expect(await background()).toBe(light);
});

test("the map follows an Ingress to its Nodes", async ({ page, open }) => {
  await open("view=map");
  await page.getByRole("textbox").fill("service checkout");
  const boxes = page.getByRole("main").getByRole("link");
  await expect(boxes).toContainText([
    "shopIngress",
    "checkoutService",
    "checkoutDeployment",
    "Pod",
    "Pod",
    "Node",
  ]);
  await expect(boxes.filter({ hasText: "storefront" })).toHaveCount(0);
});

test("a lost connection is shown, and tables catch up afterwards", async ({ page, open }) => {
  const server = new URL(kubectl("config view --minify -o jsonpath={..server}"));
  const sockets: Socket[] = [];
  let isUp = true;
  const relay = createServer((socket) => {
    sockets.push(socket);
    if (isUp) pipeline(socket, connect(Number(server.port), server.hostname), socket, () => socket.destroy());
    else socket.destroy();
  }).unref();
  await once(relay.listen(0, "127.0.0.1"), "listening");
  const running = await open(
    "view=configmaps",
    `--server=https://127.0.0.1:${(relay.address() as AddressInfo).port}`,
  );
  const banner = page.getByRole("alert").filter({ hasText: "Disconnected" });
  await page.getByRole("grid").waitFor();

  isUp = false;
  sockets.forEach((socket) => socket.destroy());
  await expect(banner).toBeVisible();
  await expect(page.getByRole("grid")).toContainText("kube-root-ca.crt");
  await screenshot(page, "disconnected");
  kubectl("create configmap missed");
  isUp = true;
  await expect(link(page, "missed")).toBeVisible();
  await expect(banner).toBeHidden();

  running.process.kill();
  await expect(page.getByRole("alert").first()).toContainText("kubectl console is not running");
  relay.close();
});
