import { request, type IncomingMessage, type OutgoingHttpHeaders } from "node:http";
import { button, create, expect, kubectl, link, screenshot, storefrontPod, test } from "./fixtures";

const PODS = "/api/v1/namespaces/shop/pods";
const WEBSOCKET = {
  connection: "Upgrade",
  upgrade: "websocket",
  "sec-websocket-version": "13",
  "sec-websocket-key": btoa("0123456789abcdef"),
};

function status(url: string, headers: OutgoingHttpHeaders = {}): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const finish = (response: IncomingMessage) => {
      resolve(response.statusCode);
      response.socket.destroy();
    };
    request(url, { headers, agent: false }, finish).on("upgrade", finish).on("error", reject).end();
  });
}

test("requests need this run's token, a loopback Host and the console's Origin", async ({ startConsole }) => {
  const [{ origin, token }, other] = [await startConsole(), await startConsole()];
  const bearer = (token: string) => ({ authorization: `Bearer ${token}` });
  const socket = (token: string) => ({
    ...WEBSOCKET,
    "sec-websocket-protocol": `v4.channel.k8s.io, token.${token}`,
  });
  for (const [path, credentials, success] of [
    [`/cluster${PODS}`, bearer, 200],
    [`/stream${PODS}?watch=true`, socket, 101],
    [`/cluster${PODS}/${storefrontPod()}/exec?command=true&stdout=true`, socket, 101],
  ] as const) {
    const url = origin + path;
    expect(await status(url, { ...credentials(token), origin })).toBe(success);
    expect(await status(url)).toBe(401);
    expect(await status(url, credentials(other.token))).toBe(401);
    expect(await status(url, { ...credentials(token), origin: other.origin })).toBe(403);
    expect(await status(url, { ...credentials(token), host: "rebound.example.test" })).toBe(403);
  }
  expect((await fetch(`${origin}/call`, { method: "POST", body: '{"session":{}}' })).status).toBe(401);
  expect((await fetch(`${origin}/call`, { method: "POST", body: "{", headers: bearer(token) })).status).toBe(
    400,
  );
  expect(await status(`${origin}/cluster${PODS}`, { ...bearer(token), "impersonate-user": "nobody" })).toBe(
    200,
  );
  expect((await fetch(origin)).headers.get("content-security-policy")).toContain("default-src 'none'");
});

test("the page asks for the token, then removes it from the address", async ({ page, startConsole }) => {
  const { origin, token } = await startConsole();
  await page.goto(origin);
  await expect(page.getByRole("status")).toContainText("open the URL that kubectl console printed");
  await page.goto(`${origin}/#token=${token}`);
  await expect(link(page, "Pods")).toBeVisible();
  expect(page.url()).not.toContain(token);
});

test("a restricted user sees only what RBAC allows", async ({ page, open }) => {
  const { url } = await open("view=changes", "--as=victor", "--namespace=shop");
  const [main, panel] = [page.getByRole("main"), page.getByRole("complementary")];
  await expect(main).toContainText("Deployment storefront");
  await expect(main).not.toContainText("payment-key");
  await link(page, "Pods").click();
  await expect(link(page, "Secrets").or(link(page, "Nodes"))).toHaveCount(0);
  await link(page, storefrontPod()).click();
  await link(panel, "YAML").click();
  await expect(panel).toContainText("Read-only");
  await expect(link(panel, "Logs")).toBeVisible();
  await expect(link(panel, "Terminal").or(button(panel, "Delete"))).toHaveCount(0);

  const revision = kubectl("get secret payment-key -o jsonpath={.metadata.resourceVersion}");
  for (const query of [
    "view=pods&namespace=kube-system",
    `view=secrets&revision=${revision}`,
    "view=secrets",
  ]) {
    await page.goto(url(query));
    await expect(main.getByRole("status")).toContainText(/Forbidden.*"victor" cannot list/);
  }
  await screenshot(page, "forbidden");
  await page.keyboard.press("1");
  await expect(main).toContainText("No problems found");
  await screenshot(page, "restricted");
});

test("Secret values stay hidden until they are revealed", async ({ page, open }) => {
  await open("view=secrets&object=secrets/shop/payment-key&tab=History");
  const panel = page.getByRole("complementary");
  await button(panel, "Diff").click();
  for (const [tab, text] of [
    ["History", "kind: Secret"],
    ["YAML", "Secret's values"],
    ["Overview", "••••"],
  ]) {
    await link(panel, tab).click();
    await expect(panel).toContainText(text);
    expect(await page.content()).not.toMatch(new RegExp(`correct-horse|${btoa("correct-horse")}`));
  }
  await button(panel, "Reveal").click();
  await expect(panel).toContainText("correct-horse");
});

test("markup in names, fields, Events and logs stays text", async ({ page, open }) => {
  const markup = "<img id=markup src=x onerror=alert(1)>";
  const pod = storefrontPod();
  kubectl(`annotate --overwrite pod ${pod}`, `note=${markup}`);
  kubectl(`exec ${pod} -- sh -c`, `echo '${markup}' > /proc/1/fd/1`);
  kubectl("create role --verb=get --resource=pods", markup);
  create({
    apiVersion: "v1",
    kind: "Event",
    metadata: { generateName: "markup-" },
    involvedObject: { kind: "Pod", namespace: "shop", name: pod },
    message: markup,
  });
  await open(`view=roles.rbac.authorization.k8s.io&object=pods/shop/${pod}`);
  const panel = page.getByRole("complementary");
  for (const tab of ["Overview", "History", "YAML", "Describe", "Logs"]) {
    await link(panel, tab).click();
    await expect(panel).toContainText(markup);
    await expect(page.locator("#markup")).toHaveCount(0);
  }
  await link(page, markup).click();
  await link(panel, "YAML").click();
  await expect(panel).toContainText(`name: ${markup}`);
  await expect(page.locator("#markup")).toHaveCount(0);
});
