// The cluster page, and changes of the members and the leader.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { Node, assertAccessible, enter, freePort, open, shows } from "./harness/index.js";
import { startCluster, tabTo, type, until } from "./harness/index.js";

const cluster = await startCluster(3);
after(cluster.stop);

/** @param {import("playwright-core").Page} page @param {string} name */
async function confirm(page, name) {
  await type(page.getByLabel("Reason"), `<b>${name}</b>`);
  await enter(page.getByRole("button", { name }));
}

for (const js of [true, false]) {
  const mode = js ? "with JavaScript" : "without JavaScript";

  test(`a node is added, promoted and removed through a follower ${mode}`, async (t) => {
    const [follower] = await cluster.followers();
    const [id, address] = [js ? 4 : 5, `127.0.0.1:${await freePort()}`];
    const joining = new Node(id, await freePort(), [`--peer-listen=${address}`]);
    t.after(() => joining.kill());
    await joining.process.serves(`${joining.url}/livez`);
    const page = await open(t, follower.ui("cluster"), { js });
    await shows(page, "3 of 3 voters are up. A quorum needs 2, so 1 may fail.");

    await enter(page.getByRole("link", { name: "Add node" }));
    await type(page.getByLabel("Node id"), "four");
    await type(page.getByLabel("Peer address"), ` ${address} `);
    await confirm(page, "Add node");
    assert.match(await page.getByRole("alert").innerText(), /four/);
    assert.equal(await page.getByLabel("Reason").inputValue(), "<b>Add node</b>");
    if (js) await assertAccessible(page);
    await type(page.getByLabel("Node id"), String(id));
    await confirm(page, "Add node");
    await shows(page, "No vote");

    await joining.ready();
    await enter(page.getByRole("link", { name: `Promote node ${id}` }));
    await shows(page, "A quorum needs 3");
    await confirm(page, `Promote node ${id}`);
    assert.match(await page.innerText("#quorum"), /of 4 voters/);

    await enter(page.getByRole("link", { name: `Remove node ${id}` }));
    await shows(page, "A quorum needs 2");
    await confirm(page, `Remove node ${id}`);
    await shows(page, "3 members");
    assert(JSON.stringify(await follower.get("/v1/audit")).includes(`<b>Remove node ${id}</b>`));
    await page.goto(follower.ui("audit"));
    const audited = page.getByRole("row").filter({ hasText: `<b>Remove node ${id}</b>` });
    assert.match(await audited.innerText(), /Done/);
    await until("the Journal has the removal", async () => {
      await page.goto(follower.ui("journal", { kind: "member" }));
      return page.getByText(`Reason: <b>Remove node ${id}</b>`).isVisible();
    });
  });

  test(`leadership goes to the chosen node ${mode}`, async (t) => {
    const [follower, target] = await cluster.followers();
    const page = await open(t, follower.ui("cluster"), { js });
    await enter(page.getByRole("link", { name: "Transfer leadership" }));
    await tabTo(page.getByLabel("New leader"));
    await page.keyboard.press("End");
    await confirm(page, "Transfer leadership");
    await shows(page, `Node ${target.id} leads`);
    assert.equal(await cluster.leader(), target);
  });
}

test("lost nodes are named, and a removal that would cost the quorum is refused", async (t) => {
  const leader = await cluster.leader();
  const [lost, other] = await cluster.followers();
  await lost.kill();
  const page = await open(t, other.ui("cluster"));
  await shows(page, `Node ${lost.id} is unreachable`);
  await shows(page, "the next failure stops the service");
  await enter(page.getByRole("link", { name: `Remove node ${leader.id}` }));
  await shows(page, "1 of 2 voters is up");
  await confirm(page, `Remove node ${leader.id}`);
  assert.match(await page.getByRole("alert").innerText(), /have to be reachable/);

  // A frozen node is the slow case: its connections stay open.
  leader.process.signal("SIGSTOP");
  await until("nobody leads", async () => (await other.get("/v1/cluster")).leader === null);
  await page.goto(other.ui("cluster"));
  await shows(page, "No quorum");
  await assertAccessible(page);
  await page.goto(other.ui("performance"));
  await shows(page, "Some statistics are missing");
});
