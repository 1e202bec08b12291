// Open pages while nodes die, freeze and come back.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import {
  assertAccessible,
  enter,
  guest,
  open,
  shows,
  startCluster,
  tabTo,
  type,
  until,
} from "./harness/index.js";

const allow = /Failed to load resource/;
const OFFLINE = "This node does not answer";

/** @param {import("node:test").TestContext} t @param {string[]} flags */
async function threeNodes(t, flags = []) {
  const cluster = await startCluster(3, { flags });
  t.after(cluster.stop);
  const leader = await cluster.leader();
  const [follower, other] = await cluster.followers();
  const { resource, token } = await leader.acquire("jobs/before", "worker");
  const confirmation = follower.ui("force-release", { resource, token });
  return { cluster, leader, follower, other, confirmation };
}

describe("failures", { concurrency: 2 }, () => {
  test("the leader dies: its page says so, a follower's go on and act, and all recover", async (t) => {
    const { cluster, leader, follower, confirmation } = await threeNodes(t);
    const onLeader = await open(t, leader.ui("locks"), { allow });
    const overview = await open(t, follower.ui(), { allow });
    const form = await open(t, confirmation, { allow });
    await type(form.getByLabel("Reason"), "Typed before the election");
    await shows(overview, /^Healthy/);
    let loads = 0;
    for (const page of [onLeader, overview]) page.on("load", () => loads++);

    await leader.kill();
    await shows(onLeader, OFFLINE);
    assert.equal(await onLeader.innerText("#live"), "Offline");
    await shows(onLeader, "jobs/before");
    const elsewhere = onLeader.getByRole("link", { name: `node ${follower.id}` });
    assert.equal(await elsewhere.getAttribute("href"), follower.ui("locks"));
    assert.match(await onLeader.$eval("main", (main) => getComputedStyle(main).filter), /gray/);
    await assertAccessible(onLeader);
    await (await cluster.leader()).acquire("jobs/after", "worker");
    await shows(overview, /2 of 3/);
    await enter(form.getByRole("button", { name: /force.release/i }));
    assert.match(JSON.stringify(await follower.get("/v1/audit")), /Typed before the election/);

    await leader.restart();
    await shows(onLeader, "jobs/after");
    assert.equal(await onLeader.innerText("#live"), "Live");
    assert.equal(await onLeader.textContent("#live-status"), "");
    await shows(overview, /3 of 3/);
    assert.equal(loads, 0);
  });

  test("without a quorum every page says so, lists show this node's copy, and all recover", async (t) => {
    const { leader, follower, other } = await threeNodes(t);
    await leader.command("policy", "push", "limits", guest("ttl-limits"));
    const locks = await open(t, follower.ui("locks"), { allow });
    await type(locks.locator("main [name=search]"), "half-typed");
    const others = [
      "",
      "lock?resource=jobs/before",
      "clients",
      "history",
      "performance",
      "policy?name=limits",
      "cluster",
      "audit",
    ];
    for (const name of others) await (await locks.context().newPage()).goto(follower.ui(name));
    const pages = locks.context().pages();

    await Promise.all([leader.kill(), other.kill()]);
    for (const page of pages) await shows(page, /no (leader|quorum)/i);
    await shows(locks, "jobs/before");
    for (const page of pages.slice(0, 2)) await assertAccessible(page);

    await other.restart();
    for (const page of pages) {
      await until(`${page.url()} recovers`, async () => {
        const present = await page.$eval("main", (main) => {
          const copy = /** @type {Element} */ (main.cloneNode(true));
          // The lists of the past go on telling of the outage.
          for (const list of copy.querySelectorAll("#events, #refused")) list.remove();
          return copy.innerHTML;
        });
        return !/no (leader|quorum)|role="alert"/i.test(present);
      });
    }
    await pages[1].locator("#events", { hasText: "No leader for" }).waitFor();
    assert.equal(await locks.inputValue("main [name=search]"), "half-typed");
  });

  test("a frozen node is noticed", async (t) => {
    const {
      nodes: [node],
      stop,
    } = await startCluster(1);
    t.after(stop);
    const page = await open(t, node.ui("locks"), { allow });
    node.process.signal("SIGSTOP");
    await shows(page, OFFLINE);
    node.process.signal("SIGCONT");
    await node.acquire("jobs/after", "worker");
    await shows(page, "jobs/after");
  });

  for (const js of [true, false]) {
    test(`an unknown outcome says so and keeps the reason, JavaScript ${js ? "on" : "off"}`, async (t) => {
      // With this timing, a leader takes seconds to notice that its followers are silent.
      const { leader, follower, other, confirmation } = await threeNodes(t, ["--raft-profile=wan"]);
      const page = await open(t, confirmation.replace(follower.url, leader.url), { js, allow });
      await type(page.getByLabel("Reason"), "The host is gone");
      const button = page.getByRole("button", { name: /force.release/i });
      await tabTo(button);
      for (const node of [follower, other]) node.process.signal("SIGSTOP");
      await enter(button);
      await shows(page, "may have taken effect");
      assert.equal(await page.getByLabel("Reason").inputValue(), "The host is gone");
      if (js) await assertAccessible(page);
      for (const node of [follower, other]) node.process.signal("SIGCONT");
      await enter(page.getByRole("alert").getByRole("link", { name: "audit" }));
      assert.equal(page.url(), leader.ui("audit"));
    });
  }
});
