// The dashboard behind nginx: below a prefix, under a host name, on plain HTTP.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import {
  HOST,
  ODD_NAMES,
  enter,
  freePort,
  open,
  shows,
  startCluster,
  type,
} from "./harness/index.js";
import { startNginx } from "./harness/nginx.js";

const cluster = await startCluster(1, { flags: [`--hosts=${HOST}`] });
after(cluster.stop);
const [node] = cluster.nodes;

const port = await freePort();
const nginx = await startNginx(port, [node]);
after(() => nginx.stop());
const base = `http://${HOST}:${port}/tools/locks/`;

for (const js of [true, false]) {
  test(`a lock is found and force-released, JavaScript ${js ? "on" : "off"}`, async (t) => {
    const { resource } = await node.acquire(ODD_NAMES[Number(js)], "worker");
    const page = await open(t, js ? base : `${base}ui`, { js });
    assert.equal(page.url(), `${base}ui/`);
    await enter(page.getByRole("navigation").getByRole("link", { name: "Locks" }));
    await enter(page.getByRole("link", { name: resource, exact: true }));
    await enter(page.getByRole("link", { name: /force.release/i }));
    await type(page.getByLabel("Reason"), "The host is gone");
    await enter(page.getByRole("button", { name: /force.release/i }));
    assert(page.url().startsWith(`${base}ui/lock?`), page.url());
    const [record] = (await node.get("/v1/audit")).items;
    assert(JSON.stringify(record).includes(resource));
  });
}

test("ticks pass unbuffered", { timeout: 60_000 }, async (t) => {
  const page = await open(t, `${base}ui/locks`);
  await page.evaluate(() => new Promise((tick) => (new EventSource("events").onmessage = tick)));
});

test("the proxy's error page does not replace the data, and the page recovers", async (t) => {
  await node.acquire("proxy/before", "worker");
  const page = await open(t, `${base}ui/locks`, { allow: /Failed to load resource/ });
  await node.kill();
  await shows(page, "This node does not answer");
  await shows(page, "proxy/before");
  await node.restart();
  await node.ready();
  await node.acquire("proxy/after", "worker");
  await shows(page, "proxy/after");
});

test("a proxy that wants a sign-in is not taken for a dead node", async (t) => {
  const page = await open(t, `${base}ui/locks`, { allow: /Failed to load resource/ });
  await page.route("**/locks", (route) => route.fulfill({ status: 401, body: "Who are you?" }));
  await shows(page, "A proxy requires you to sign in");
  await page.getByRole("link", { name: "Sign in again" }).waitFor();
});
