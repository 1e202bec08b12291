// A policy from its upload to its deletion, and what can go wrong on the way.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFile, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { BINARY } from "./harness/cluster.js";
import {
  assertAccessible,
  enter,
  guest,
  open,
  shows,
  startCluster,
  type,
  until,
} from "./harness/index.js";
import { temporaryDirectory } from "./harness/process.js";

/** @typedef {import("playwright-core").Page} Page */

const cluster = await startCluster(1);
after(cluster.stop);
const [node] = cluster.nodes;
const ODD = `<script>alert("x")</script>'&שלום🔒`;

/** The pages that are walked with Tab. That is slow, so the others set the focus. */
const walked = new Set();

/** @param {import("playwright-core").Locator} target */
async function reach(target) {
  if (!walked.has(target.page())) await target.focus();
  return target;
}

/** @param {Page} page @param {string} name */
async function follow(page, name) {
  await enter(await reach(page.getByRole("link", { name, exact: true }).first()));
}

/** @param {Page} page @param {string} label */
const field = (page, label) => page.getByLabel(label, { exact: true });

/** @param {Page} page @param {string} name @param {Record<string, string>} fields */
async function submit(page, name, fields = {}) {
  for (const [label, text] of Object.entries(fields)) {
    await type(await reach(field(page, label)), text);
  }
  await enter(await reach(page.getByRole("button", { name, exact: true })));
}

/** @param {string} resource */
async function acquire(resource) {
  const request = { resource, client_id: "worker", ttl_ms: 5_000 };
  return (await node.call("POST", "/v1/acquire-lock", request)).status;
}

/** Enforces a built-in policy on `name/**`. @param {string} name @param {string[]} flags */
async function enforce(name, ...flags) {
  await node.command("policy", "push", name, guest(name));
  const rule = [`--policy=${name}`, `--pattern=${name}/**`, "--mode=enforce"];
  await node.command("policy", "bind", name, ...rule, ...flags);
}

/** Saves the test form's case, and runs the page's commands on it. @param {Page} page */
async function runPrintedCase(page) {
  await page.getByText("As a test case").click();
  const cwd = temporaryDirectory();
  await writeFile(join(cwd, "cases.json"), await page.innerText("#case"));
  const PATH = `${dirname(BINARY)}:${process.env.PATH}`;
  const env = { ...process.env, PATH, LEASEHOLD_SERVER: node.url };
  const commands = await page.innerText("#case-command");
  return (await promisify(execFile)("sh", ["-ec", commands], { cwd, env })).stdout;
}

for (const js of [true, false]) {
  test(`a policy goes from upload to deletion ${js ? "with" : "without"} JavaScript`, async (t) => {
    const name = `ttl-${js}`;
    const page = await open(t, node.ui("upload"), { js });
    if (js) walked.add(page);
    await field(page, "WebAssembly file").setInputFiles(guest("ttl-limits"));
    await submit(page, "Check and upload", { "Policy name": name });
    await shows(page, `Uploaded as ${name}@1`);
    assert.equal(await page.locator(".checks .ok").count(), 7);

    await follow(page, "Bind");
    const rule = { "Binding name": name, Pattern: ` ${name}/** `, "Minimum TTL": "10s" };
    await submit(page, "Save binding", { ...rule, Reason: ODD });
    assert.equal(await acquire(`${name}/shadow`), 200);

    await follow(page, "Enforce");
    await shows(page, "Of 1 request so far, it would deny 1,");
    await submit(page, "Enforce", { Reason: "as expected" });
    assert.equal(await acquire(`${name}/${ODD}`), 403);
    await until("the denial is listed", async () => {
      if (!js) await page.reload();
      return page.getByText(`${name}/${ODD}`).first().isVisible();
    });

    await follow(page, "Test a request");
    await submit(page, "Run test", { Lock: ODD, TTL: "2h" });
    await shows(page, "TTL at most 1 min");
    if (js) await assertAccessible(page);
    else assert.match(await runPrintedCase(page), /1 passed, 0 failed/);

    await page.goto(node.ui("backtest", { binding: name }));
    await submit(page, "Run back-test", { "Minimum TTL": "" });
    await shows(page, "2 of 2 requests would get");
    if (js) await assertAccessible(page);
    await submit(page, "Bind with these settings");
    await submit(page, "Save binding", { Reason: "too strict" });
    assert.equal(await acquire(`${name}/relaxed`), 200);

    await follow(page, "Roll back to 2");
    await shows(page, "min_ttl_ms not set → 10000");
    await submit(page, "Roll back", { Reason: "too lax" });
    assert.equal(await acquire(`${name}/strict`), 403);

    await follow(page, "Unbind");
    await submit(page, "Unbind", { Reason: "retired" });
    await page.goto(node.ui("policy", { name }));
    await follow(page, "Delete");
    await submit(page, "Delete version", { Reason: "unused" });
    await shows(page, "No policies");
    /** @type {{items: {reason: string}[]}} */
    const audit = await node.get("/v1/audit", { limit: "6" });
    const reasons = ["unused", "retired", "too lax", "too strict", "as expected", ODD];
    assert.deepEqual(
      audit.items.map((record) => record.reason),
      reasons,
    );
  });
}

test("an upload without a name gets the one that the policy declares", async (t) => {
  const page = await open(t, node.ui("upload"));
  const buffer = await readFile(guest("priority-class"));
  const file = { name: "policy.wasm", mimeType: "application/wasm", buffer };
  await field(page, "WebAssembly file").setInputFiles(file);
  await submit(page, "Check and upload");
  await shows(page, "Uploaded as priority-class@1");
});

test("a refused upload shows the check that failed", async (t) => {
  const page = await open(t, node.ui("upload"));
  await field(page, "Policy name").fill("broken");
  const files = { Size: "x".repeat(2 ** 20 + 1), Parse: ODD, Link: "\0asm\r\0\x01\0" };
  for (const [step, text] of Object.entries(files)) {
    const file = { name: "a.wasm", mimeType: "application/wasm", buffer: Buffer.from(text) };
    await field(page, "WebAssembly file").setInputFiles(file);
    await submit(page, "Check and upload");
    assert.equal(await page.innerText(".checks .bad strong"), step);
    assert.equal(await field(page, "Policy name").inputValue(), "broken");
  }
  await assertAccessible(page);
  // The server does not even read this form.
  const huge = { name: "a.wasm", mimeType: "application/wasm", buffer: Buffer.alloc(2 ** 21) };
  await field(page, "WebAssembly file").setInputFiles(huge);
  await submit(page, "Check and upload");
  assert.match(await page.innerText("form .checks .bad"), /larger than the limit of 1 MiB/);
  assert.equal((await node.call("GET", "/v1/policies/broken")).status, 404);
});

test("an edit keeps odd settings and what was typed, and a concurrent change", async (t) => {
  const clients = [ODD, "a,b"];
  await enforce("allow-list", `--set=clients=${JSON.stringify(clients)}`, "--on-failure=open");
  const stored = () => node.get("/v1/bindings/allow-list");
  const page = await open(t, node.ui("bind", { binding: "allow-list" }));
  let warnings = 0;
  page.on("dialog", () => warnings++);
  await submit(page, "Save binding", { Principals: "[ops", Reason: "add ops" });
  await shows(page, /“Principals” must be a list.*\[ops/);

  await node.command("policy", "shadow", "allow-list");
  await submit(page, "Save binding", { Principals: "ops, sre" });
  await shows(page, "Mode enforce → shadow");
  await assertAccessible(page);
  assert.equal((await stored()).revision, 2);
  assert.equal(await field(page, "Principals").inputValue(), "ops, sre");

  const [again] = await Promise.all([
    page.context().waitForEvent("page"),
    page.getByRole("link", { name: "Edit it in a new tab" }).click(),
  ]);
  await again.waitForLoadState();
  await submit(again, "Save binding", { Principals: "ops, sre", Reason: "add ops" });
  const { settings, mode, on_failure } = await stored();
  assert.deepEqual(settings, { clients, principals: ["ops", "sre"] });
  assert.deepEqual([mode, on_failure], ["shadow", "open"]);

  assert.equal(warnings, 0, "sending a form loses nothing");
  await page.reload();
  assert.equal(warnings, 1);

  await page.goto(node.ui("bind", { policy: "allow-list", name: "allow-list", pattern: "**" }));
  await submit(page, "Save binding", { Reason: "the name is taken" });
  await shows(page, "exists already");
  assert.equal((await stored()).revision, 3);
});

test("a quarantine shows, and the binding can be turned off", async (t) => {
  await enforce("hostile", "--set=does=loop");
  await node.acquireFromMany("hostile/1");
  assert.equal(await acquire("hostile/1"), 503);
  const page = await open(t, node.ui("policies"));
  await shows(page, "Quarantined");
  await follow(page, "hostile");
  await shows(page, "Acquires are refused meanwhile");
  await shows(page, /Failed\s*6/);
  await follow(page, "Turn off");
  await submit(page, "Turn off", { Reason: "it loops" });
  assert.equal(await acquire("hostile/1"), 200);
});

test("a built-in policy is bound from a form, and names whom it would refuse", async (t) => {
  const page = await open(t, node.ui("policies"), { js: false });
  await shows(page, "Built-in policies");
  await follow(page, "required-metadata");
  await follow(page, "Bind");
  await submit(page, "Save binding", {
    "Binding name": "known",
    Pattern: "known/**",
    Except: "known/test/**",
    Keys: "ticket",
    Reason: "only with a ticket",
  });
  await node.acquire("known/1", "stranger");
  await node.acquire("known/test/1", "tester");
  await page.reload();
  await shows(page, "known/** except known/test/**");
  await shows(page, /Whom it would refuse[^]*stranger\s+known\/1\s+missing_metadata/);
  await follow(page, "Enforce");
  await shows(page, /stranger\s+known\/1/);
  await submit(page, "Enforce", { Reason: "rehearsed" });
  assert.deepEqual([await acquire("known/2"), await acquire("known/test/2")], [403, 200]);
});

test("a denial opens in the test form with all that its policy saw", async (t) => {
  const rule = "--rule=metadata.note != ' a=b' || previous.how != 'released'";
  await node.command("policy", "bind", "odd", "--pattern=odd/**", rule);
  for (const note of ["c", " a=b"])
    await node.release(await node.acquire("odd/1", "author", { metadata: { note } }));
  const page = await open(t, node.ui("binding", { name: "odd" }));
  await until("both verdicts are counted", async () =>
    /Allowed\s+1\s+Adjusted\s+0\s+Denied or paused\s+1/.test(await page.innerText("main")),
  );
  await assertAccessible(page);
  await follow(page, "Test");
  await submit(page, "Run test", {});
  await shows(page, /Denied\s+rule_1:/);
  await submit(page, "Run test", { Metadata: "note=d" });
  await shows(page, "Allowed");
  assert.match(await runPrintedCase(page), /ok +acquire of odd\/1 by author/);

  await page.goto(node.ui("test", { binding: "odd", denial: "0" }));
  await shows(page, "This denial is gone");
});

test("a binding moves to another version, and drops no setting unseen", async (t) => {
  await enforce("hours", "--set=allowed=mon-fri 09:00-17:00");
  await node.command("policy", "push", "hours", guest("ttl-limits"));
  const page = await open(t, node.ui("bind", { binding: "hours" }), { js: false });
  await shows(page, "Settings of hours@1");
  await submit(page, "Version 2", { Allowed: "", Reason: "upgrade" });
  await shows(page, "This version does not describe it");
  // Enter saves, although the tabs come before that button.
  await field(page, "Reason").press("Enter");
  await shows(page, "Policy hours@1 → hours@2");
  await follow(page, "Switch to shadow");
  await submit(page, "Switch to shadow", { Reason: "observe" });
  await shows(page, "Verdicts in shadow mode");
  await page.goto(node.ui("delete-policy", { name: "hours", version: "2" }));
  await shows(page, "This version is in use");
});

test("rules go from a mistake to enforcement on a phone", async (t) => {
  // A node records requests once it has a policy.
  await node.command("policy", "push", "ttl-limits");
  const lock = "pay/eu-central/salaries/2026-12/run-1";
  await node.acquire(lock, "payroll");
  const page = await open(t, node.ui("policies"), { width: 360 });
  const assertNothingCut = async () => {
    const cut = await page.$$eval("html, .table, td:has(.name, .button)", (all) =>
      all.filter((one) => one.scrollWidth > one.clientWidth + 1).map((one) => one.textContent),
    );
    assert.deepEqual(cut, []);
  };
  await follow(page, "Write rules");
  const draft = { Pattern: "pay/**", "Rule 1": "'a' != clientid", "Message 1": "Ask, then lock" };
  await submit(page, "Check rules", draft);
  await shows(page, /Line 1, column 8: /);
  assert.equal(await page.innerText("mark"), "c");
  await assertAccessible(page);

  const rule = "client_id in ['a', 'b']";
  await submit(page, "Check rules", { "Rule 1": rule, "Longest TTL": "duration('1h')" });
  await shows(page, "Of 1 recorded request, these rules would deny 1");
  await shows(page, /payroll[^]*run-1[^]*rule_1:\s+Ask, then lock/);
  await assertNothingCut();
  await submit(page, "Save in shadow", { "Binding name": "pay", Reason: "rehearse" });
  assert.deepEqual(await page.locator("pre").allInnerTexts(), [rule, "duration('1h')"]);
  assert.equal(await acquire(`${lock}0`), 200);

  await follow(page, "Enforce");
  assert.match(await page.innerText("main form"), /worker[^]*run-10[^]*Enforce\s*$/);
  await assertNothingCut();
  await submit(page, "Enforce", { Reason: "rehearsed" });
  assert.equal(await acquire("pay/2"), 403);
  await shows(page, "Roll back to 1");
  await assertNothingCut();
});

test("a laptop shows whole patterns and limits", async (t) => {
  await node.command("policy", "bind", "long", "--pattern=long/eu-central/salaries/**", "--rule=true");
  for (const [name, cells] of [
    ["policies", "#bindings td"],
    ["cluster", "#bounds td"],
  ]) {
    const page = await open(t, node.ui(name), { width: 1280 });
    const cut = await page.$$eval(cells, (all) =>
      all.filter((one) => one.scrollWidth > one.clientWidth + 1).map((one) => one.textContent),
    );
    assert.deepEqual(cut, []);
  }
});

test("a check of rules has renewals only if the binding would", async (t) => {
  await node.command("policy", "bind", "renew", "--pattern=renew/**", "--rule=true", "--on-renew");
  const { resource, token } = await node.acquire("renew/1", "worker");
  await node.post("/v1/renew-lock", { resource, token });
  const page = await open(t, node.ui("rules", { binding: "renew" }));
  await submit(page, "Check rules", { "Rule 1": "operation == 'acquire'" });
  await shows(page, "Of 2 recorded requests, these rules would deny 1");
  await field(page, "Applies to").selectOption("Acquires");
  await submit(page, "Check rules");
  await shows(page, "Of 1 recorded request, these rules would deny 0");
  await submit(page, "Check rules", { "Rule 1": "held < duration('1h')" });
  await shows(page, "choose “Acquires and renewals” under “Applies to”");
});

test("a back-test names the holder that is above a cap", async (t) => {
  await node.command("acquire", `present/${ODD}`, "--ttl=1h", "--client-id=standby-7");
  const page = await open(t, node.ui("backtest", { policy: "ttl-limits" }));
  await submit(page, "Run back-test", { Pattern: "present/**" });
  await shows(page, /Affected now\s*1 of 1 holder, and 0 of 0 waiters/);
  await shows(page, /standby-7\s*Holds/);
  await assertAccessible(page);
});
