import { button, confirm, expect, kubectl, link, screenshot, test } from "./fixtures";

test("a broken rollout is explained, attributed, undone, and still visible in the past", async ({
  page,
  open,
}) => {
  await open();
  await expect(page.getByText("No problems found")).toBeVisible();
  await screenshot(page, "healthy");

  kubectl("--as=alice set image deployment/checkout checkout=example.test/shop:1.5");
  const problem = page.getByRole("main").getByRole("article");
  await expect(problem.getByRole("heading")).toHaveText(/ImagePull/);
  await expect(problem).toContainText("example.test/shop:1.5");
  await expect(problem).toContainText(/alice.* changed Deployment checkout/);
  await screenshot(page, "problems");

  await link(page, "Deployments").click();
  await expect(page.getByRole("row", { name: /checkout/ }).locator(".status")).toHaveClass(/warn/);
  await link(page, "Map").click();
  await expect(page.getByRole("link", { name: /checkout-.*ImagePull/ })).toBeVisible();
  await screenshot(page, "map");
  await page.getByRole("link", { name: /^checkout Deployment/ }).click();
  await expect(page.getByRole("complementary").getByRole("article")).toContainText("ImagePull");
  await screenshot(page, "deployment");

  await page.keyboard.press("1");
  await button(problem, "Undo").click();
  await expect(page.getByRole("dialog").getByRole("deletion")).toContainText(["shop:1.5"]);
  await expect(page.getByRole("dialog").getByRole("insertion")).toContainText(["shop:1.4"]);
  await screenshot(page, "undo");
  await confirm(page, "Undo");
  await expect(page.getByText("No problems found")).toBeVisible();
  expect(kubectl("get deployment/checkout -o jsonpath={.spec..image}")).toBe("example.test/shop:1.4");

  await link(page, "Changes").click();
  const undo = page.getByRole("listitem").first();
  await expect(undo).toContainText("kubectl-console");
  await button(undo, "Diff").click();
  await expect(undo.locator(".diff")).toContainText("shop:1.5");
  await screenshot(page, "changes");
  await link(undo, "Before").click();
  await page.keyboard.press("1");
  await expect(problem).toContainText(/ImagePull.*alice/s);
  await expect(button(page, "Undo")).toHaveCount(0);
  await link(page, "Pods").click();
  await expect(page.getByRole("grid")).toContainText("ImagePull");
  await screenshot(page, "past");
  await link(page, "Back to now").click();
  await expect(page.getByRole("grid")).not.toContainText("ImagePull");
});

test("a deleted object is found on the timeline and restored", async ({ page, open }) => {
  kubectl("create configmap prices --from-literal=apple=3");
  await open("view=configmaps&object=configmaps/shop/prices");
  const panel = page.getByRole("complementary");
  await button(panel, "Delete").click();
  await confirm(page, "Delete");
  await expect(panel).toContainText("does not exist");

  await page.getByTitle(/deleted ConfigMap prices/).waitFor();
  await page.keyboard.type("[[");
  await expect(panel).toContainText("apple");
  await page.getByRole("slider").press("Home");
  await expect(panel).toContainText("did not exist at that moment");
  await page.getByRole("slider").press("End");

  await link(panel, "History").click();
  await button(panel, "Undo").first().click();
  await button(page.getByRole("dialog"), "Undo").click();
  await expect(page.getByLabel("Results")).toContainText(/restored.*ConfigMap prices/);
  await button(page, "Close").click();
  expect(kubectl("get configmap prices -o jsonpath={.data.apple}")).toBe("3");
  await screenshot(page, "history");
});

test("an undo is reviewed again if the object changed meanwhile", async ({ page, open }) => {
  kubectl("create configmap limits --from-literal=a=1");
  kubectl('patch configmap limits -p {"data":{"a":"2"}}');
  await open("object=configmaps/shop/limits&tab=History");
  await button(page.getByRole("complementary"), "Undo").first().click();
  const dialog = page.getByRole("dialog");
  await expect(dialog.getByRole("deletion")).toContainText('"2"');
  kubectl('patch configmap limits -p {"data":{"a":"3"}}');
  await button(dialog, "Undo").click();
  await expect(dialog.getByRole("alert")).toContainText("has been modified");
  await expect(dialog.getByRole("deletion")).toContainText('"3"');
  expect(kubectl("get configmap limits -o jsonpath={.data.a}")).toBe("3");
});

test("a ServiceAccount's deletion of a namespace is listed, and undone with its objects", async ({
  page,
  open,
}) => {
  kubectl("create namespace billing");
  kubectl("create configmap rates --namespace=billing --from-literal=vat=19");
  kubectl("create secret generic bank --namespace=billing --from-literal=pin=1234");
  kubectl("create clusterrolebinding gitops --clusterrole=cluster-admin --serviceaccount=shop:gitops");
  kubectl("create serviceaccount gitops");
  kubectl(`config set-credentials gitops --token=${kubectl("create token gitops")}`);
  kubectl("--user=gitops delete namespace billing");

  await open("view=changes");
  const deletion = page.getByRole("listitem").filter({ hasText: /shop:gitops deleted Namespace billing/ });
  await expect(deletion).toHaveCount(1);
  await expect(page.getByLabel("Changes")).not.toContainText("deleted ConfigMap rates");
  await deletion.getByText(/With \d+ more objects/).click();
  await expect(page.getByLabel("Consequences")).toContainText("deleted ConfigMap rates");
  await button(deletion, "Undo").first().click();
  const dialog = page.getByRole("dialog");
  await expect(dialog.getByLabel("Plan")).toContainText(/Namespace billing.*ConfigMap rates/);
  await screenshot(page, "incident");
  await button(dialog, "Undo").click();
  await expect(dialog.getByRole("heading")).toHaveText("The undo is complete");
  await screenshot(page, "incident-results");
  expect(kubectl("get configmap rates --namespace=billing -o jsonpath={.data.vat}")).toBe("19");
  expect(kubectl("get secret bank --namespace=billing -o jsonpath={.data.pin}")).toBe(btoa("1234"));
});

test("the trash shows a volume with its size", async ({ page, open }) => {
  const claimRef = { namespace: "shop", name: "orders", uid: "1" };
  const spec = { claimRef, local: { path: "/volumes/pvc-1_shop_orders" } };
  const volume = { apiVersion: "v1", kind: "PersistentVolume", metadata: { name: "pvc-1" }, spec };
  const times = { deletedAt: new Date().toISOString(), expiresAt: "2999-01-01T00:00:00Z" };
  const entry = { version: 1, volume, node: "lost", ...times, state: "Kept", step: 1, bytes: 3 << 20 };
  kubectl(
    `create configmap trash-pvc-1 --namespace=kube-system --from-literal=entry.json=${JSON.stringify(entry)}`,
  );
  kubectl("label configmap trash-pvc-1 --namespace=kube-system corten.dev/trash=true");
  await open("view=trash");
  await expect(page.getByRole("list", { name: "Trash" })).toContainText(/orders.*pvc-1 on lost.*3.*Mi/s);
  await screenshot(page, "trash");
});
