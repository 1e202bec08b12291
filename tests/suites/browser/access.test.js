// Signing in and out, and the credentials, on a node that asks for them.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { assertAccessible, enter, open, shows, startCluster, type } from "./harness/index.js";
import { temporaryDirectory } from "./harness/process.js";

const [admin, file] = [randomUUID(), join(temporaryDirectory(), "admin")];
writeFileSync(file, admin);
const flags = ["--auth=required", `--admin-credential-file=${file}`, "--cluster-name=Payments EU"];
const cluster = await startCluster(1, { flags });
after(cluster.stop);
const [node] = cluster.nodes;

/** @param {import("playwright-core").Page} page @param {string} secret */
async function signIn(page, secret) {
  await type(page.getByLabel("Secret or JWT"), secret);
  await enter(page.getByRole("button", { name: "Sign in" }));
}

for (const js of [true, false]) {
  test(`an admin makes a credential, which sees its scope until it is revoked (JavaScript: ${js})`, async (t) => {
    const principal = `viewer-${js}`;
    for (const resource of [`pay/${js}`, `jobs/${js}`])
      await node.command("acquire", resource, "--ttl=1h", "--credential-file", file);
    const page = await open(t, node.ui("access"), { js });
    if (js) await assertAccessible(page);
    await signIn(page, "mistyped");
    await shows(page, "No credential has this secret");
    await signIn(page, admin);
    await shows(page, "Payments EU");
    await enter(page.getByRole("link", { name: "Create credential" }));
    await type(page.getByLabel("Principal"), principal);
    await page.getByLabel("Role").selectOption("viewer");
    await type(page.getByLabel("Scope"), "pay/, a-team-with-a-long-name/, and-another/");
    await type(page.getByLabel("Reason"), "a new colleague");
    const create = page.getByRole("button", { name: "Create" });
    // Only the answer to the first click has the secret.
    await (js ? create.dblclick() : enter(create));
    const secret = await page.getByLabel("Secret").inputValue();
    await enter(page.getByRole("link", { name: "Done" }));
    await shows(page, principal);
    const cut = await page.$$eval("#credentials td", (cells) =>
      cells.filter((cell) => cell.scrollWidth > cell.clientWidth + 1).map((cell) => cell.textContent),
    );
    assert.deepEqual(cut, []);
    if (js) await assertAccessible(page);

    const other = await open(t, node.ui("locks"), { js, allow: /status of 401/ });
    await signIn(other, secret);
    await shows(other, `pay/${js}`);
    assert.doesNotMatch(await other.innerText("body"), /jobs\/|Audit|Force release/);

    // A viewer may take no lock.
    const job = { resource: `pay/nightly-${js}`, client_id: `nightly-${js}`, ttl_ms: 5000 };
    const headers = { authorization: `Bearer ${secret}`, "content-type": "application/json" };
    await fetch(`${node.url}/v1/acquire-lock`, { method: "POST", headers, body: JSON.stringify(job) });
    const { client_id } = job;
    for (const url of [node.ui("job", { client_id }), node.ui("search", { q: client_id }), page.url()]) {
      await page.goto(url);
      assert.match(await page.locator("tr", { hasText: job.resource }).first().innerText(), /No access/);
    }

    // Selected text holds back an update, but not the end of access.
    await other.getByRole("link", { name: `pay/${js}` }).selectText();
    const row = page.locator("#credentials tr", { hasText: principal });
    await enter(row.getByRole("link", { name: "Revoke" }));
    await type(page.getByLabel("Reason"), "has left");
    await enter(page.getByRole("button", { name: "Revoke" }));
    await shows(page, "Credential revoked");
    if (!js) await other.reload();
    await shows(other, "is revoked");

    await enter(page.getByRole("link", { name: "Sign out" }));
    await enter(page.getByRole("button", { name: "Sign out" }));
    await shows(page, "Signed out");
    await page.goto(node.ui("locks"));
    await shows(page, "Secret or JWT");
  });
}

test("a second Enter does not hide the secret of a new credential", async (t) => {
  const page = await open(t, node.ui("create-credential"));
  await signIn(page, admin);
  await type(page.getByLabel("Principal"), "impatient");
  await type(page.getByLabel("Reason"), "a slow link");
  // Both happen before the answer can arrive.
  const wasSent = await page.$eval("main form", (/** @type {HTMLFormElement} */ form) => {
    /** @type {boolean[]} */
    const sent = [];
    addEventListener("submit", (event) => sent.push(!event.defaultPrevented));
    form.requestSubmit();
    form.requestSubmit();
    return sent;
  });
  assert.deepEqual(wasSent, [true, false]);
  assert.match(await page.getByLabel("Secret").inputValue(), /^lhs_/);
});

test("what was typed survives an ended session and a reload", async (t) => {
  const page = await open(t, node.ui("create-credential"));
  await signIn(page, admin);
  await type(page.getByLabel("Principal"), "latecomer");
  await type(page.getByLabel("Reason"), "back from lunch");
  await page.context().clearCookies();
  await enter(page.getByRole("button", { name: "Create" }));
  await shows(page, "You are signed out");
  await page.reload();
  await shows(page, "back from lunch");

  const other = await page.context().newPage();
  await other.goto(node.ui("sign-in"));
  await signIn(other, admin);
  await page.bringToFront();
  await enter(page.getByRole("button", { name: "Send again" }));
  assert.match(await page.getByLabel("Secret").inputValue(), /^lhs_/);
});
