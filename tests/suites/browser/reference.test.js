// The API reference, and its examples in a real shell.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { copyFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";
import {
  assertAccessible,
  enter,
  guest,
  open,
  shows,
  startCluster,
  tabTo,
} from "./harness/index.js";
import { temporaryDirectory } from "./harness/process.js";

const [admin, file] = [randomUUID(), join(temporaryDirectory(), "admin")];
writeFileSync(file, admin);
const flags = ["--auth=transitional", `--admin-credential-file=${file}`];
const cluster = await startCluster(1, { flags });
after(cluster.stop);
const [node] = cluster.nodes;

test("an example is copied, and a field leads to its type", async (t) => {
  const page = await open(t, node.ui("api"));
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await enter(page.getByRole("link", { name: "/v1/acquire-lock" }));
  await assertAccessible(page);
  await tabTo(page.getByRole("button", { name: "Copy" }));
  await page.keyboard.press("Enter");
  await shows(page, "Copied");
  const copied = await page.evaluate(() => navigator.clipboard.readText());
  assert.equal(copied, await page.innerText("#example"));
  await enter(page.getByRole("link", { name: "Mode" }).first());
  await shows(page, '"exclusive" or "shared"');
});

test("every operation is listed, and the service understands its example", async (t) => {
  const cwd = temporaryDirectory();
  copyFileSync(guest("ttl-limits"), join(cwd, "policy.wasm"));
  const page = await open(t, node.ui("api"), { js: false });
  const { paths } = await node.get("/v1/openapi.json");
  const ids = Object.values(paths).flatMap((path) =>
    Object.values(path).map((it) => it.operationId),
  );
  assert.equal(await page.locator(".operations a").count(), ids.length);
  const headers = { authorization: `Bearer ${admin}` };
  const shell = { cwd, maxBuffer: 1e7, env: { ...process.env, LEASEHOLD_CREDENTIAL: admin } };
  // A watch never ends.
  for (const operation of ids.filter((id) => id !== "watch")) {
    const html = await (await fetch(node.ui("api", { operation }), { headers })).text();
    const [escaped] = html.match(/(?<=<pre id="example">)[^<]+/) ?? [html];
    const command = escaped.replace(/&#(\d+);/g, (_, code) => String.fromCharCode(code));
    assert(command.includes(`'${node.url}/`), command);
    // The node to add must not be somebody else's port.
    const local = command.replace(/(?<="peer_addr":")[^"]+/, new URL(node.url).host);
    const script = `${local} -sS -m 45 -w ' %{http_code}' || true`;
    const { stdout } = await promisify(execFile)("sh", ["-c", script], shell);
    // The lease, token, revision or node of an example need not exist.
    assert.match(stdout, / (200|404|409|410|412)$/, `${command}\n${stdout}`);
  }
  const { items } = await node.get("/v1/grants");
  assert.equal(items.at(-1).client_id, "example-worker");
});
