// An operator is paged for a job, finds out what is wrong, and retires it.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { BINARY } from "./harness/cluster.js";
import { click, enter, open, shows, startCluster, type } from "./harness/index.js";

const cluster = await startCluster(1);
after(cluster.stop);
const [node] = cluster.nodes;

test("the overview leads to a failed job, its run's grant and its lock", async (t) => {
  const resource = "billing/nightly";
  const page = await open(t, node.ui("jobs"));
  await shows(page, "Its first run creates it");
  await node.run(resource, "app-1", { period: "Monday" });
  const job = { period: "Tuesday", at_least_ms: 600_000 };
  const { token } = await node.run(resource, "app-2", job, { outcome: "failed", exit_code: 3 });
  await shows(page, "Its last run failed");
  await node.call("POST", "/v1/acquire-lock", { resource, client_id: "app-3", ttl_ms: 9000, job });

  await page.goto(node.ui());
  await enter(page.locator("#health").getByRole("link", { name: "Job", exact: true }));
  assert.match(await page.innerText("#trouble"), /failed with exit code 3\. app-2 began it/);
  assert.match(await page.innerText(`#run-${token}`), /Tuesday.*Failed\s+Exit code 3/s);
  await click(page.locator(".runs a.bad rect"));
  await shows(page, `Token ${token} is no longer valid`);
  await shows(page, "Exit code 3");

  await enter(page.getByRole("link", { name: resource }));
  await shows(page, "its job has already run");
  assert.match(await page.innerText("#refusals"), /Already ran.*app-3/s);
  const file = await (await fetch(node.ui("history.csv", { resource }))).text();
  assert.match(file, /,outcome,exit_code,.*\r\n.*,"failed","3",.*\r\n.*,"succeeded","",.*\r\n$/);
});

test("the list has troubled jobs first, and filters and pages them", async (t) => {
  await node.run("list/a", "app");
  await node.run("list/b", "app", {}, { outcome: "failed" });
  await node.run("list/c", "app", { alert_after_ms: 1 });
  const page = await open(t, node.ui("jobs", { limit: "2" }), { js: false });
  const listed = () => page.locator("#jobs .name").allInnerTexts();
  await type(page.getByLabel("Prefix"), "list/");
  await enter(page.getByRole("button", { name: "Filter" }));
  assert.deepEqual(await listed(), ["list/c", "list/b"]);
  await enter(page.getByRole("link", { name: "Next" }));
  assert.deepEqual(await listed(), ["list/a"]);
  await page.getByLabel("State").selectOption("failed");
  await enter(page.getByRole("button", { name: "Filter" }));
  assert.deepEqual(await listed(), ["list/b"]);
});

test("the command on a job's page forgets it, whatever its name", async (t) => {
  const page = await open(t, "about:blank", { js: false });
  for (const resource of ["plain/name", "-r it's  $HOME `x` <b>\u202e"]) {
    await node.run(resource, "app");
    await page.goto(node.ui("jobs", { resource }));
    const command = await page.textContent("#forget");
    await promisify(execFile)("bash", ["-c", `leasehold() { "$0" "$@"; }; ${command}`, BINARY]);
    await page.reload();
    await shows(page, "No such job");
  }
  await page.goto(node.ui("audit"));
  const row = page.locator("tr", { hasText: "Forget job" });
  await row.getByRole("link", { name: "plain/name" }).waitFor();
});
