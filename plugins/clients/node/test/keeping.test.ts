// What a held lock survives.

import assert from "node:assert/strict";
import dns, { type LookupAddress } from "node:dns";
import { once } from "node:events";
import { describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Client, type Guard } from "../src/index.js";
import { Keeper } from "../src/keeper.js";
import { createLog } from "../src/log.js";
import { MemoryService } from "../src/memory.js";
import type { Outcome, Service } from "../src/service.js";
import { answer, type Call, HOUR, MockNode, problem, silence } from "./mock-node.js";

/** With two thirds of the TTL, a renewal is due at once, and a slow machine has 30 s for it. */
function acquireDue(client: Client, node: MockNode): Promise<Guard> {
  node.next("acquire-lock", (call) => call.reply(200, { ...call.usual, valid_for_ms: 30_000 }));
  return client.acquire("r", { ttlMs: 45_000 });
}

async function assertOutlives(guard: Guard, event: Promise<unknown>): Promise<void> {
  await Promise.race([event, once(guard.signal, "abort")]);
  await assert.doesNotReject(guard.release());
}

describe("a lock", { concurrency: true }, () => {
  test("outlives a pool of dead connections", async (t) => {
    const node = await MockNode.start(t);
    const client = new Client({ servers: node.url });
    await Promise.all(Array.from({ length: 8 }, (_, n) => client.request(`${n}`, {}, () => {})));
    const guard = await acquireDue(client, node);
    node.silenceConnections();
    await assertOutlives(guard, node.until("renew-lock"));
  });

  test("is renewed by an answer that comes after the next attempt has begun", async (t) => {
    const node = await MockNode.start(t);
    node.next("renew-lock", ...Array.from({ length: 100 }, () => silence));
    await using guard = await acquireDue(new Client({ servers: node.url }), node);
    const first = await node.until("renew-lock");
    await node.until("renew-lock", 2);
    first.reply(200, { valid_for_ms: HOUR });
    while (guard.state === "uncertain") await setTimeout(1);
    assert.ok(guard.remainingMs > HOUR / 2);
    // With less, a slow node would give up on the request.
    assert.equal(first.request.headers["leasehold-timeout-ms"], "45000");
  });

  test("hangs up on a renewal that a later one has overtaken", async (t) => {
    const node = await MockNode.start(t);
    node.next("renew-lock", silence);
    const guard = await acquireDue(new Client({ servers: node.url }), node);
    const { request } = await node.until("renew-lock");
    await assertOutlives(guard, once(request.socket, "close"));
    assert.ok(node.seen("renew-lock").length > 1);
  });

  test("is released past a dead connection", async (t) => {
    const node = await MockNode.start(t);
    const guard = await new Client({ servers: node.url }).acquire("r", { ttlMs: HOUR });
    node.silenceConnections();
    await guard.release();
    assert.equal(node.seen("release-lock").length, 1);
  });

  test("outlives foreign answers to its renewals", async (t) => {
    const node = await MockNode.start(t);
    const ended = { code: "grant_ended" };
    node.next(
      "renew-lock",
      answer(410, ended),
      answer(404, "<h1>Not Found</h1>"),
      answer(200, { problem: ended }),
    );
    const guard = await acquireDue(new Client({ servers: node.url }), node);
    await assertOutlives(guard, node.until("renew-lock", 4));
  });

  for (const [name, rule] of Object.entries({
    "refuses batches": answer(403, ""),
    "answers batches with a page": answer(200, "<html>"),
    "fails batches": answer(503, ""),
  })) {
    test(`outlives a gateway that ${name}`, async (t) => {
      const node = await MockNode.start(t);
      node.next("batch", ...Array.from({ length: 100 }, () => rule));
      // An answer would change the state that the test asserts.
      node.next("renew-lock", silence, silence);
      const client = new Client({ servers: node.url, combine: false });
      // The first lock is not due yet, but joins the renewal of the second.
      const validFor = (ms: number) => (call: Call) =>
        call.reply(200, { ...call.usual, valid_for_ms: ms });
      node.next("acquire-lock", validFor(0.7 * HOUR), validFor(HOUR / 2));
      await using early = await client.acquire("early", { ttlMs: HOUR });
      await using due = await client.acquire("due", { ttlMs: HOUR });
      // The two locks are renewed on separate connections, so either may arrive first.
      const first = await node.until("renew-lock");
      const { body } = first.body.resource === "due" ? first : await node.until("renew-lock", 2);
      assert.deepEqual(body, { resource: "due", token: due.token });
      assert.ok(node.seen("batch").length > 0);
      assert.equal(early.state, name === "fails batches" ? "uncertain" : "held");
    });
  }

  test("outlives Leasehold's answer that the route does not exist", async (t) => {
    const node = await MockNode.start(t);
    node.next("renew-lock", answer(404, problem("not_found")));
    const guard = await acquireDue(new Client({ servers: node.url }), node);
    await assertOutlives(guard, node.until("renew-lock", 2));
  });

  test("is lost by Leasehold's answer to a single renewal", async (t) => {
    const node = await MockNode.start(t);
    node.next("renew-lock", answer(410, problem("grant_ended")));
    const { signal } = await acquireDue(new Client({ servers: node.url }), node);
    await once(signal, "abort");
    assert.equal(signal.reason.code, "grant_ended");
  });

  test("outlives DNS that has stopped answering", async (t) => {
    const node = await MockNode.start(t);
    const { lookup } = dns;
    let isAnswering = true;
    type Found = (error: Error | null, addresses: LookupAddress[]) => void;
    t.mock.method(dns, "lookup", (host: string, options: dns.LookupAllOptions, found: Found) => {
      if (host !== "locks.test") lookup(host, options, found);
      else if (isAnswering) setImmediate(found, null, [{ address: "127.0.0.1", family: 4 }]);
    });
    const client = new Client({ servers: `http://locks.test:${node.port}` });
    const guard = await acquireDue(client, node);
    isAnswering = false;
    node.server.closeAllConnections();
    await assertOutlives(guard, node.until("renew-lock"));
  });

  test("stays certain when a reused connection turns out closed", async (t) => {
    const node = await MockNode.start(t);
    node.next("renew-lock", (call) => call.request.socket.destroy(), silence);
    await using guard = await acquireDue(new Client({ servers: node.url }), node);
    await node.until("renew-lock", 2);
    assert.equal(guard.state, "held");
  });
});

test("unanswered renewals of a thousand locks are bounded, and end with the locks", async () => {
  const service: Service = new MemoryService();
  const signals: AbortSignal[] = [];
  const countOpen = () => signals.filter((signal) => !signal.aborted).length;
  const manySent = new Promise<void>((resolve) => {
    service.attempt = (operations, { signal, onOverdue }) => {
      const failures = operations.map((): Outcome => ({ kind: "failed", problem: {} }));
      signals.push(signal);
      setImmediate(onOverdue, failures);
      if (signals.length === 24) resolve();
      return once(signal, "abort").then(() => failures);
    };
  });
  const keeper = new Keeper(service, createLog());
  const validity = { from: service.now(), ms: 0.6 * HOUR };
  for (let token = 1; token <= 1000; token += 1) {
    const grant = { resource: "r", token, mode: "shared", ttlMs: HOUR, validity } as const;
    keeper.keep(grant, Infinity);
  }
  await manySent;
  const open = countOpen();
  keeper.stop();
  assert.ok(open > 4 && open <= 16, `${open} are open`);
  await new Promise(setImmediate);
  assert.equal(countOpen(), 0);
});
