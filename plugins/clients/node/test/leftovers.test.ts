// A release or clean-up without a definite answer is repeated in the background.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { describe, test } from "node:test";
import { Leftovers, LEFTOVERS_MAX } from "../src/http/leftovers.js";
import { Client, type Logger, Unavailable } from "../src/index.js";
import { answer, HOUR, MockNode, problem, silence } from "./mock-node.js";

const LONG_CLOSE = { timeoutMs: 60_000 };
const NOT_FOUND = answer(404, "<h1>Not Found</h1>");
const NO_SUCH_ROUTE = Array.from({ length: 100 }, () => answer(404, problem("not_found")));

function warningsIn(lines: string[]): Logger {
  return { debug: () => {}, info: () => {}, warn: (line) => lines.push(line) };
}

async function takeAndRelease(client: Client): Promise<void> {
  await client.request("r", { ttlMs: HOUR }, () => {});
}

describe("the repeats", { concurrency: true, timeout: 120_000 }, () => {
  const failures = {
    "a gateway's answer": NOT_FOUND,
    "a wrong route": answer(404, problem("not_found")),
    "a shed request": answer(429, problem("shed")),
    "an unknown outcome": answer(503, problem("outcome_unknown", { retry_after_ms: HOUR })),
  };
  for (const [name, failure] of Object.entries(failures)) {
    test(`follow ${name}, with one warning`, async (t) => {
      const node = await MockNode.start(t);
      node.next("release-lock", failure, failure, failure);
      const lines: string[] = [];
      const client = new Client({ servers: node.url, logger: warningsIn(lines) });
      await takeAndRelease(client);
      assert.ok(await client.close(LONG_CLOSE));
      assert.ok(node.seen("release-lock").length > 3);
      assert.equal(lines.filter((line) => line.includes('"r"')).length, 1);
    });
  }

  for (const [status, code, isFreed] of [
    [403, "forbidden", false],
    [410, "grant_ended", true],
  ] as const) {
    test(`end with ${code}`, async (t) => {
      const node = await MockNode.start(t);
      const definite = answer(status, problem(code));
      node.next("release-lock", NOT_FOUND, ...Array.from({ length: 100 }, () => definite));
      const client = new Client({ servers: node.url });
      await takeAndRelease(client);
      assert.equal(await client.close(LONG_CLOSE), isFreed);
      assert.ok(node.seen("release-lock").length > 1);
    });
  }

  test("take over the release after the longest hold", async (t) => {
    const node = await MockNode.start(t);
    node.next("release-lock", NOT_FOUND);
    const client = new Client({ servers: node.url });
    const { token } = await client.acquire("r", { ttlMs: HOUR, maxHoldMs: 1 });
    const { body, request } = await node.until("release-lock", 2);
    assert.deepEqual(body, { resource: "r", token });
    assert.equal(request.headers["work-outcome"], undefined);
    assert.ok(await client.close(LONG_CLOSE));
  });

  test("go on with a clean-up from the step that has failed", async (t) => {
    const node = await MockNode.start(t);
    const notInLine = answer(200, { cancelled: false });
    node.next("acquire-lock", answer(502, ""), NOT_FOUND, answer(429, problem("shed")));
    node.next("withdraw", ...NO_SUCH_ROUTE);
    node.next("cancel-wait", NOT_FOUND, ...Array.from({ length: 100 }, () => notInLine));
    node.next("release-lock", NOT_FOUND);
    const client = new Client({ servers: node.url });
    await assert.rejects(client.acquire("r", { ttlMs: HOUR }), Unavailable);
    assert.ok(await client.close(LONG_CLOSE));
    const [failed, repeated] = node.seen("release-lock");
    assert.deepEqual(repeated!.body, failed!.body);
  });

  test("spare a wrong address", async (t) => {
    const node = await MockNode.start(t);
    node.next("acquire-lock", NOT_FOUND);
    node.next("withdraw", NOT_FOUND);
    node.next("cancel-wait", NOT_FOUND);
    const client = new Client({ servers: node.url });
    await assert.rejects(client.acquire("r"), Unavailable);
    await client.close(LONG_CLOSE);
    assert.equal(node.seen("withdraw").length, 1);
  });

  test("spare a request that breaks a policy", async (t) => {
    const node = await MockNode.start(t);
    const trap = answer(503, problem("policy_unavailable", { reason: "trap" }));
    node.next("acquire-lock", trap, trap, trap);
    node.next("withdraw", ...NO_SUCH_ROUTE);
    node.next("cancel-wait", ...Array.from({ length: 3 }, () => answer(200, { cancelled: false })));
    const client = new Client({ servers: node.url });
    await assert.rejects(client.acquire("r"), Unavailable);
    await client.close(LONG_CLOSE);
    assert.equal(node.seen("release-lock").length, 0);
  });

  test("end at the time limit of close", async (t) => {
    const node = await MockNode.start(t);
    node.next("release-lock", NOT_FOUND, ...Array.from({ length: 100 }, () => silence));
    const lines: string[] = [];
    const client = new Client({ servers: node.url, logger: warningsIn(lines) });
    await takeAndRelease(client);
    await node.until("release-lock", 2);
    assert.equal(await client.close({ timeoutMs: 0 }), false);
    assert.match(lines.at(-1)!, /the shutdown leaves locks to their TTL/);
  });

  test("keep no process alive", async (t) => {
    const node = await MockNode.start(t);
    node.next("release-lock", NOT_FOUND, ...Array.from({ length: 1000 }, () => silence));
    const program = `
      import { Client } from "${new URL("../src/index.js", import.meta.url)}";
      await new Client({ servers: "${node.url}" }).request("r", {}, () => {});
      process.stdin.resume();`;
    const child = spawn(process.execPath, ["--input-type=module", "--eval", program]);
    t.after(() => child.kill());
    await node.until("release-lock", 2);
    child.stdin.end();
    assert.deepEqual(await once(child, "exit"), [0, null]);
  });

  test("move a failed entry to the back of a bounded queue, until they are stopped", async (t) => {
    const keepAlive = setInterval(() => {}, HOUR);
    t.after(() => clearInterval(keepAlive));
    const leftovers = new Leftovers(warningsIn([]));
    const tries: string[] = [];
    const add = (resource: string) => {
      const free = async () => {
        tries.push(resource);
        if (tries.length === 1) throw new Unavailable("down");
      };
      return leftovers.add({ resource, free });
    };
    const names = Array.from({ length: LEFTOVERS_MAX }, (_, n) => `${n}`);
    assert.ok(names.every(add));
    assert.equal(add("surplus"), false);
    await leftovers.drain();
    assert.deepEqual(tries, [...names, "0"]);
    leftovers.stop();
    assert.equal(add("late"), false);
  });
});
