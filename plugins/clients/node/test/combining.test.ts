// Concurrent acquires and releases share requests.

import { advanceClock } from "./still-clock.js";
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { writeFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import http from "node:http";
import https from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, test, type TestContext } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Turns } from "../src/http/turns.js";
import {
  Client,
  type ClientOptions,
  Denied,
  type Guard,
  type LockOptions,
  LockLost,
  NotAcquired,
} from "../src/index.js";
import { answer, type Call, HOUR, MockNode, problem, silence } from "./mock-node.js";

type Operation = Call["body"];

const LINGER_MS = 3;
const HELD_FOR_MS = 1000;
const PAUSE_MAX_MS = 600_000;
const COMPANY = "company";
const HELD = { status: 409, problem: problem("held") };

const openRigs: Rig[] = [];

/** The clients close before their nodes, or their clean-ups would retry into the next test. */
function startNode(t: TestContext): Promise<MockNode> {
  t.after(() => Promise.all(openRigs.splice(0).map((rig) => rig.close())));
  return MockNode.start(t);
}

/** A client and its node. */
class Rig {
  readonly warnings: string[] = [];
  readonly notes: string[] = [];
  readonly node: MockNode;
  readonly client: Client;
  ttlMs = HOUR;
  readonly #guards: Guard[] = [];

  constructor(node: MockNode, options: ClientOptions = {}) {
    const debug = (line: string) => this.notes.push(line);
    const logger = { debug, info() {}, warn: (line: string) => this.warnings.push(line) };
    this.node = node;
    this.client = new Client({ servers: node.url, logger, ...options });
    openRigs.push(this);
  }

  /** A new client with a wait under way, so that every further call has company. */
  static async inCompany(t: TestContext, options?: ClientOptions, node?: MockNode): Promise<Rig> {
    const rig = new Rig(node ?? (await startNode(t)), options);
    rig.node.next("acquire-lock", silence);
    rig.take(COMPANY, { waitMs: HOUR }).catch(() => {});
    await rig.node.until("acquire-lock");
    rig.forget();
    return rig;
  }

  /** A client in company whose first batch has succeeded. Its node has forgotten those calls. */
  static async used(t: TestContext, options?: ClientOptions, node?: MockNode): Promise<Rig> {
    const rig = await Rig.inCompany(t, options, node);
    await Promise.all((await rig.takeAll("x", "y")).map((guard) => guard.release()));
    rig.forget();
    return rig;
  }

  async take(resource: string, options: LockOptions = {}): Promise<Guard> {
    const guard = await this.client.acquire(resource, { ttlMs: this.ttlMs, ...options });
    this.#guards.push(guard);
    return guard;
  }

  takeAll(...resources: string[]): Promise<Guard[]> {
    return Promise.all(resources.map((resource) => this.take(resource)));
  }

  /** Leaves two young requests unanswered, so that later calls are queued. */
  async occupy(): Promise<Call[]> {
    this.node.next("acquire-lock", silence, silence);
    for (const count of [1, 2]) {
      this.take(`slow${count}`).catch(() => {});
      await this.node.until("acquire-lock", count);
    }
    return this.forget();
  }

  /** Returns when the node has seen what the client has sent so far. */
  async settle(): Promise<void> {
    await nextTurn();
    await this.client.leader("r");
    await this.client.leader("r");
  }

  async close(): Promise<boolean> {
    const closing = this.client.close({ timeoutMs: 60_000 });
    await Promise.allSettled(this.#guards.map((guard) => guard.release()));
    return await closing;
  }

  forget(): Call[] {
    return this.node.calls.splice(0);
  }

  /** Each request as a line, sorted, because their connections have no order. */
  get requests(): string[] {
    const calls = this.node.calls.filter(({ route }) => route !== "lock");
    return calls.filter(({ body }) => body.resource !== COMPANY).map(describeCall).toSorted();
  }

  get withdrawals(): number {
    return this.requests.filter((line) => line.startsWith("withdraw")).length;
  }

  get batchSizes(): number[] {
    return this.node.seen("batch").map((call) => operationsOf(call).length);
  }
}

function operationsOf({ body }: Call): Operation[] {
  return body.operations as Operation[];
}

function describeCall(call: Call): string {
  const parts = call.route === "batch" ? operationsOf(call) : [call.body];
  return [call.route, ...parts.map(({ resource }) => resource)].join(" ");
}

/** Answers a batch as usual, but for the given first results. */
function results(...first: object[]): (call: Call) => void {
  return (call) => {
    const usual = (call.usual as { results: object[] }).results;
    call.reply(200, { results: usual.map((result, index) => first[index] ?? result) });
  };
}

function names(count: number): string[] {
  return Array.from({ length: count }, (_, index) => `lock${index}`);
}

describe("a batch", () => {
  test("has the bodies of the single routes, releases first, with their time-outs", async (t) => {
    const rig = await Rig.used(t, { clientId: "me", headers: { "X-Key": "key" } });
    const held = await rig.take("c");
    rig.forget();
    await Promise.all([rig.take("a"), rig.take("b", { waitMs: 20_000 }), held.release()]);
    const [batch] = rig.node.calls;
    const [, a, b] = operationsOf(batch!);
    const acquire = { op: "acquire", client_id: "me", mode: "exclusive", ttl_ms: HOUR };
    const wait = { wait_ms: 20_000, keep_place: false, timeout_ms: 20_250 };
    assert.deepEqual(Object.keys(batch!.body), ["independent", "operations"]);
    assert.deepEqual(operationsOf(batch!), [
      { op: "release", resource: "c", token: held.token, timeout_ms: 2500 },
      { ...acquire, resource: "a", request_id: a!.request_id },
      { ...acquire, resource: "b", request_id: b!.request_id, ...wait },
    ]);
    assert.equal(batch!.request.headers["leasehold-timeout-ms"], "5000");
    assert.equal(batch!.request.headers["x-key"], "key");
  });

  test("has at most 128 operations", async (t) => {
    const rig = await Rig.used(t);
    await rig.takeAll(...names(300));
    assert.equal(Math.max(...rig.batchSizes), 128);
  });

  test("takes half of the calls, also in the first burst of a new client", async (t) => {
    const rig = new Rig(await startNode(t));
    await rig.takeAll(...names(41));
    assert.deepEqual(rig.batchSizes, [20, 20]);
    // The first call had no company yet.
    assert.equal(rig.node.calls.length, 3);
  });

  test("is followed by one batch with the next calls of all its callers", async (t) => {
    const rig = new Rig(await startNode(t));
    const first = rig.take("first");
    const cycles = ["a", "b", "c"].map((name) => rig.client.request(name, {}, () => {}));
    rig.node.next("batch", (call) => void first.then(() => call.reply(200, call.usual)));
    await Promise.all(cycles);
    assert.deepEqual(rig.requests, ["acquire-lock first", "batch a b c", "batch a b c"]);
  });

  test("gives each caller its own answer", async (t) => {
    const rig = await Rig.used(t);
    const held = await rig.take("c");
    const ended = { status: 410, problem: problem("grant_ended", { how: "revoked" }) };
    rig.node.next("batch", results(ended, HELD, { status: 403, problem: problem("forbidden") }));
    await Promise.all([
      assert.rejects(held.release(), LockLost),
      assert.rejects(rig.take("a"), NotAcquired),
      assert.rejects(rig.take("b"), Denied),
      rig.take("d"),
    ]);
    await rig.settle();
    assert.deepEqual(rig.requests, ["acquire-lock c", "batch c a b d"]);
  });

  test("starts the validity when it is sent", async (t) => {
    const rig = await Rig.used(t);
    rig.node.next("batch", (call) => {
      advanceClock(HOUR / 10);
      call.reply(200, call.usual);
    });
    const [guard] = await rig.takeAll("a", "b");
    assert.ok(guard!.remainingMs <= HOUR - HOUR / 10);
  });

  test("that a follower has forwarded moves the client on", async (t) => {
    const [first, second] = await Promise.all(names(2).map(() => startNode(t)));
    const rig = await Rig.used(t, { servers: [first!.url, second!.url] }, first);
    first!.next("batch", (call) => call.reply(200, call.usual, { "Leasehold-Leader": "2" }));
    await rig.takeAll("a", "b");
    await rig.takeAll("c", "d");
    assert.deepEqual(second!.calls.map(describeCall), ["batch c d"]);
  });
});

describe("a call goes alone", () => {
  test("without company", async (t) => {
    const rig = new Rig(await startNode(t));
    await (await rig.take("a")).release();
    assert.deepEqual(rig.requests, ["acquire-lock a", "release-lock a"]);
  });

  test("if it is the only one in the queue", async (t) => {
    const rig = await Rig.used(t);
    await rig.take("a");
    assert.deepEqual(rig.requests, ["acquire-lock a"]);
  });

  test("with permits, with holding, with large metadata, or by token", async (t) => {
    const rig = await Rig.used(t);
    const holding = [await rig.take("outer")];
    rig.forget();
    rig.node.next("acquire-lock", ...names(3).map(() => grantSlot));
    await Promise.all([
      rig.takeAll("a", "b"),
      rig.take("c", { permits: 2 }),
      rig.take("d", { holding }),
      rig.take("e", { metadata: { text: "ü".repeat(800) } }),
      rig.client.release("f", 7),
    ]);
    const alone = ["acquire-lock c", "acquire-lock d", "acquire-lock e"];
    assert.deepEqual(rig.requests, [...alone, "batch a b", "release-lock f"]);
  });

  test("when it is a repeat", async (t) => {
    const rig = await Rig.used(t);
    const ended = { status: 410, problem: problem("grant_ended") };
    rig.node.next("batch", results(ended, ended));
    await rig.takeAll("a", "b");
    assert.deepEqual(rig.requests, ["acquire-lock a", "acquire-lock b", "batch a b"]);
  });

  test("with combine: false", async (t) => {
    const rig = await Rig.used(t, { combine: false });
    await rig.takeAll("a", "b");
    assert.deepEqual(rig.requests, ["acquire-lock a", "acquire-lock b"]);
    assert.throws(() => new Client({ combine: "false" as never }), TypeError);
  });

  test("after a 307, as its first attempt, with the wait that is left", async (t) => {
    const rig = await Rig.used(t);
    rig.node.next("batch", (call) => {
      advanceClock(400);
      results({ status: 307 })(call);
    });
    rig.node.next("acquire-lock", answer(409, problem("wait_timeout")));
    await Promise.all([
      assert.rejects(rig.take("a", { waitMs: 1000 }), NotAcquired),
      rig.take("b"),
    ]);
    const [batch, alone] = rig.node.calls;
    assert.equal(alone!.body.request_id, operationsOf(batch!)[0]!.request_id);
    assert.equal(alone!.body.wait_ms, 600);
    await rig.close();
    assert.equal(rig.withdrawals, 0);
  });
});

function grantSlot(call: Call): void {
  call.reply(200, { ...call.usual, slot: 0 });
}

describe("the queue", () => {
  test("gathers calls while two requests are young, and leaves at an answer", async (t) => {
    const rig = await Rig.used(t);
    const [slow] = await rig.occupy();
    const first = rig.take("a");
    await rig.settle();
    const second = rig.take("b");
    await rig.settle();
    slow!.reply(200, slow!.usual);
    await Promise.all([first, second]);
    assert.deepEqual(rig.requests, ["batch a b"]);
  });

  test("leaves after the linger, although nothing is answered", async (t) => {
    const rig = await Rig.used(t);
    await rig.occupy();
    const taking = rig.takeAll("a", "b");
    await rig.settle();
    advanceClock(LINGER_MS);
    await taking;
    assert.deepEqual(rig.requests, ["batch a b"]);
  });

  test("keeps the metadata as it was at the call", async (t) => {
    const rig = await Rig.used(t);
    const metadata = { job: "first" };
    const taking = rig.take("a", { metadata });
    metadata.job = "second";
    await taking;
    assert.deepEqual(rig.node.calls[0]!.body.metadata, { job: "first" });
  });

  test("is awaited by a shutdown", async (t) => {
    const rig = await Rig.used(t);
    const [a, b, ...others] = await rig.takeAll("a", "b", "c", "d");
    rig.forget();
    rig.node.next("release-lock", silence, silence);
    for (const [index, other] of others.entries()) {
      void other.release();
      await rig.node.until("release-lock", index + 1);
    }
    const slow = rig.forget();
    const releasing = Promise.all([a!.release(), b!.release()]);
    const closing = rig.client.close({ timeoutMs: 60_000 });
    for (const call of slow) call.reply(200, call.usual);
    assert.ok(await closing);
    assert.deepEqual(rig.requests, ["batch a b"]);
    await releasing;
  });

  test("lets only releases out while 64 batches are open", async (t) => {
    const rig = await Rig.used(t);
    const held = await rig.takeAll("a", "b");
    rig.forget();
    rig.node.next("batch", ...names(64).map(() => silence));
    const taking: Promise<unknown>[] = [];
    for (const name of names(66)) {
      taking.push(rig.takeAll(`${name}/1`, `${name}/2`));
      await nextTurn();
      advanceClock(LINGER_MS);
    }
    await rig.node.until("batch", 64);
    await Promise.all(held.map((guard) => guard.release()));
    assert.deepEqual(rig.node.calls.slice(64).map(describeCall), ["batch a b"]);
    for (const call of rig.forget().slice(0, 64)) call.reply(200, call.usual);
    await Promise.all(taking);
    assert.deepEqual(rig.batchSizes, [4]);
  });
});

describe("one lock", () => {
  test("has its second call go alone, after the queued first", async (t) => {
    const rig = await Rig.used(t);
    await rig.occupy();
    const sent = spyOnBodies(t);
    const ttlsMs = [HOUR, 2 * HOUR, 3 * HOUR];
    await Promise.all(ttlsMs.map((ttlMs) => rig.take("a", { ttlMs })));
    assert.deepEqual(
      sent().map(({ ttl_ms }) => ttl_ms),
      ttlsMs,
    );
  });

  test("has a try wait for its release, but not for ever", async (t) => {
    const rig = await Rig.used(t);
    const guard = await rig.take("a");
    rig.node.next("release-lock", silence);
    const sent = spyOnBodies(t);
    const releasing = guard.release();
    const taking = rig.take("a");
    for (let ticks = 0; ticks < 100; ticks += 1) await Promise.resolve();
    assert.deepEqual(sent(), [{ resource: "a", token: guard.token }]);
    await taking;
    const release = await rig.node.until("release-lock");
    assert.equal(rig.node.seen("release-lock").length, 1);
    release.reply(200, release.usual);
    await releasing;
  });

  test("has its release go alone while this client waits for it", async (t) => {
    const rig = await Rig.used(t);
    const [a, ...others] = await rig.takeAll("a", "b", "c");
    rig.node.next("acquire-lock", silence);
    rig.take("a", { waitMs: HOUR }).catch(() => {});
    await rig.node.until("acquire-lock");
    rig.forget();
    await Promise.all([a!, ...others].map((guard) => guard.release()));
    assert.deepEqual(rig.requests, ["batch b c", "release-lock a"]);
  });

  for (const [name, result, isMarked] of [
    ["a 307 that says held", { status: 307, held: true }, true],
    ["a refusal as held", HELD, true],
    ["another 307", { status: 307 }, false],
  ] as const) {
    test(`${isMarked ? "goes alone for a while" : "is combined"} after ${name}`, async (t) => {
      const rig = await Rig.used(t);
      const cycle = async () => {
        rig.forget();
        await Promise.all((await rig.takeAll("a", "b", "c")).map((guard) => guard.release()));
        return rig.requests.filter((line) => !line.startsWith("batch"));
      };
      rig.node.next("batch", results(result));
      await Promise.allSettled([rig.take("a"), rig.take("z")]);
      assert.deepEqual(await cycle(), isMarked ? ["acquire-lock a", "release-lock a"] : []);
      advanceClock(HELD_FOR_MS);
      assert.deepEqual(await cycle(), []);
    });
  }
});

/** Shows the bodies in the order in which the client has sent them. */
function spyOnBodies(t: TestContext): () => Operation[] {
  const end = t.mock.method(http.ClientRequest.prototype, "end");
  return () => end.mock.calls.map((call) => JSON.parse(call.arguments[0] as string) as Operation);
}

describe("a batch that fails", () => {
  test("has its release go alone, and its acquires retry with their ids", async (t) => {
    const rig = await Rig.used(t);
    const held = await rig.take("c");
    rig.forget();
    rig.node.next("batch", answer(503, problem("shutting_down")));
    await Promise.all([rig.takeAll("a", "b"), held.release()]);
    const idsIn = (bodies: Operation[]) => new Set(bodies.map(({ request_id }) => request_id));
    const [batch, ...alone] = rig.node.calls;
    assert.deepEqual(idsIn(alone.map(({ body }) => body)), idsIn(operationsOf(batch!)));
    assert.equal(alone.length, 3);
    rig.forget();
    await rig.takeAll("d", "e");
    assert.deepEqual(rig.requests, ["batch d e"]);
  });

  test("as shed refuses its acquires, but not its release", async (t) => {
    const rig = await Rig.used(t);
    const held = await rig.take("c");
    rig.forget();
    rig.node.next("batch", answer(429, problem("shed")));
    await Promise.all([assert.rejects(rig.take("a"), { code: "shed" }), held.release()]);
    assert.deepEqual(rig.requests, ["batch c a", "release-lock c"]);
  });

  const noLeader = { status: 503, problem: problem("no_leader") };
  for (const [name, rule] of Object.entries({
    "as a whole": answer(502, ""),
    "inside a 200": results(noLeader, noLeader),
  })) {
    test(`${name} moves the client on by one server`, async (t) => {
      const [first, second, third] = await Promise.all(names(3).map(() => startNode(t)));
      const servers = [first!.url, second!.url, third!.url];
      const rig = await Rig.used(t, { servers }, first);
      first!.next("batch", rule);
      await rig.takeAll("a", "b");
      assert.equal(second!.seen("acquire-lock").length, 2);
      assert.equal(rig.warnings.length, 1);
    });
  }

  test("with an old credential is retried with the new one", async (t) => {
    const directory = await mkdtemp(join(tmpdir(), "leasehold-"));
    t.after(() => rm(directory, { recursive: true }));
    const credentialFile = join(directory, "credential");
    writeFileSync(credentialFile, "old");
    const rig = await Rig.used(t, { credentialFile });
    rig.node.next("batch", silence);
    const taking = rig.takeAll("a", "b");
    const batch = await rig.node.until("batch");
    // Another call makes the client read the file while the batch is open.
    writeFileSync(credentialFile, "new");
    rig.node.next("lock", answer(401, problem("unauthenticated")));
    await rig.client.leader("r");
    batch.reply(401, problem("unauthenticated"));
    await taking;
    assert.equal(rig.node.calls.at(-1)!.request.headers.authorization, "Bearer new");
    await rig.takeAll("c", "d");
    assert.ok(rig.requests.includes("batch c d"));
  });

  test("on a stale connection is not sent again, and its calls stay in doubt", async (t) => {
    const rig = await Rig.used(t);
    rig.node.next("batch", (call) => call.request.socket.destroy());
    rig.node.next("acquire-lock", answer(409, problem("held")), answer(409, problem("held")));
    await Promise.all(["a", "b"].map((name) => assert.rejects(rig.take(name), NotAcquired)));
    await rig.close();
    const alone = ["acquire-lock a", "acquire-lock b"];
    assert.deepEqual(rig.requests, [...alone, "batch a b", "withdraw a", "withdraw b"]);
    assert.doesNotMatch(rig.notes.join(), /retry in/);
    assert.deepEqual(rig.warnings, []);
  });

  test("without a connection leaves nothing to withdraw", async (t) => {
    // The clock stands still, so only a pause that is longer than the time-out ends a call.
    const rig = new Rig(await startNode(t), { timeoutMs: 1 });
    rig.node.server.close();
    await Promise.all(["a", "b", "c"].map((name) => assert.rejects(rig.take(name))));
    assert.ok(await rig.client.close({ timeoutMs: 1000 }));
  });

  test("by silence ends within the client's timeoutMs, and frees a release earlier", async (t) => {
    const rig = await Rig.used(t, { timeoutMs: 4000 });
    const held = await rig.take("c", { ttlMs: 1000 });
    rig.forget();
    rig.node.next("batch", silence);
    const taking = rig.take("a");
    await held.release();
    assert.deepEqual(rig.requests, ["batch c a", "release-lock c"]);
    const batch = rig.node.calls[0]!;
    assert.equal(batch.request.headers["leasehold-timeout-ms"], "4000");
    batch.reply(200, batch.usual);
    await taking;
    assert.deepEqual(rig.node.seen("acquire-lock"), []);
  });
});

describe("the fallback", () => {
  test("sends the queued calls alone too", async (t) => {
    const rig = await Rig.inCompany(t);
    rig.node.next("batch", silence, silence);
    const first = rig.takeAll(...names(8));
    await rig.node.until("batch", 2);
    const queued = rig.takeAll("a", "b");
    for (const call of rig.forget()) call.reply(404, "");
    await Promise.all([first, queued]);
    assert.equal(rig.node.seen("acquire-lock").length, 10);
  });

  for (const [name, rule, isInDoubt] of [
    ["the service's 400", answer(400, problem("invalid")), false],
    ...[302, 401, 403, 404, 405, 413, 501].map(
      (status) => [`a gateway's ${status}`, answer(status, ""), false] as const,
    ),
    ["a 200 without results", answer(200, "<html>"), true],
    ["a 200 with too few results", answer(200, { results: [HELD] }), true],
  ] as const) {
    test(`follows ${name}, for ten minutes`, async (t) => {
      const rig = await Rig.used(t);
      rig.node.next("batch", rule);
      rig.node.next("acquire-lock", answer(409, problem("held")));
      const outcomes = await Promise.allSettled([rig.take("a"), rig.take("b")]);
      const statuses = outcomes.map(({ status }) => status).toSorted();
      assert.deepEqual(statuses, ["fulfilled", "rejected"]);
      if (isInDoubt) await rig.node.until("withdraw");
      else await rig.settle();
      assert.equal(rig.withdrawals, Number(isInDoubt));
      assert.deepEqual(rig.warnings, []);
      rig.forget();
      advanceClock(PAUSE_MAX_MS - 1);
      await rig.takeAll("c", "d");
      assert.deepEqual(rig.requests, ["acquire-lock c", "acquire-lock d"]);
      rig.forget();
      advanceClock(1);
      await rig.takeAll("e", "f", "g");
      assert.deepEqual(rig.requests, ["batch e f g"]);
    });
  }
});

describe("a failure before the first success", () => {
  /** Expects that calls go alone for exactly so long. */
  async function expectPause(rig: Rig, pauseMs: number): Promise<void> {
    rig.forget();
    advanceClock(pauseMs - 1);
    await rig.takeAll("c", "d");
    assert.deepEqual(rig.requests, ["acquire-lock c", "acquire-lock d"]);
    rig.forget();
    advanceClock(1);
  }

  async function failBatch(rig: Rig, rule: (call: Call) => void = answer(502, "")): Promise<void> {
    rig.forget();
    rig.node.next("batch", rule);
    await rig.takeAll("a", "b");
    assert.equal(rig.node.seen("batch").length, 1);
  }

  for (const [name, rule] of Object.entries({
    "a gateway's 500": answer(500, ""),
    "a node's 503": answer(503, problem("overloaded")),
    "a reset": (call: Call) => call.request.socket.destroy(),
  })) {
    test(`by ${name} pauses combining, each time for twice as long`, async (t) => {
      const rig = await Rig.inCompany(t);
      // No renewal may become due while the clock passes all these pauses.
      rig.ttlMs = 24 * HOUR;
      for (const seconds of [5, 10, 20, 40, 80, 160, 320, 600, 600]) {
        await failBatch(rig, rule);
        await expectPause(rig, seconds * 1000);
      }
    });
  }

  test("pauses only once for batches that fail together", async (t) => {
    const rig = await Rig.inCompany(t);
    rig.node.next("batch", answer(502, ""), answer(502, ""));
    await rig.takeAll(...names(8));
    await expectPause(rig, 5000);
    await failBatch(rig);
  });

  test("no longer pauses once a batch has got results, even if those are failures", async (t) => {
    const rig = await Rig.inCompany(t);
    await failBatch(rig, results({ status: 503, problem: problem("no_leader") }));
    await failBatch(rig);
    await failBatch(rig);
  });
});

describe("turns", () => {
  /** Starts so many acquires, and returns once the node has got the 64 that have a turn. */
  async function fill(t: TestContext, resources: string[], options: LockOptions = {}) {
    const rig = new Rig(await startNode(t), { combine: false });
    const held = await rig.take("held");
    rig.forget();
    rig.node.next("acquire-lock", ...resources.map(() => silence), ...resources.map(() => silence));
    for (const resource of resources) rig.take(resource, options).catch(() => {});
    await rig.node.until("acquire-lock", 64);
    return { rig, held };
  }

  test("go to 64 acquires at a time, in order, and hold up no release", async (t) => {
    const { rig, held } = await fill(t, names(70));
    await held.release();
    const [first, ...others] = rig.node.seen("acquire-lock");
    assert.equal(others.length, 63);
    first!.reply(502, "");
    // The retry stands in line again.
    assert.equal((await rig.node.until("acquire-lock", 65)).body.resource, "lock64");
  });

  test("are not needed by waiters, and the wait is left out in the last 32", async (t) => {
    const { rig } = await fill(t, Array(70).fill("hot"), { waitMs: HOUR });
    const tries = rig.forget().filter(({ body }) => body.wait_ms === undefined);
    assert.equal(tries.length, 32);
    tries[0]!.reply(409, problem("held"));
    // One refusal makes waiters of that call and of the six without a turn.
    await rig.node.until("acquire-lock", 7);
    assert.ok(rig.node.calls.every(({ body }) => body.wait_ms));
    assert.ok(rig.node.calls.some(({ body }) => body.request_id === tries[0]!.body.request_id));
  });

  test("end their wait at the deadline or an abort, and are then given to the next", async () => {
    const turns = new Turns();
    const cancel = new AbortController();
    const { signal } = new AbortController();
    for (const _ of names(64)) await turns.take(Infinity, signal);
    const aborted = turns.take(Infinity, cancel.signal);
    const late = turns.take(0, signal);
    const next = turns.take(Infinity, signal);
    cancel.abort();
    await assert.rejects(aborted, { name: "AbortError" });
    await assert.rejects(late, /still unanswered/);
    turns.giveBack();
    assert.equal(await next, 64);
    turns.giveBack();
    turns.giveBack();
    assert.equal(await turns.take(0, signal), 63);
  });
});

describe("a cancelled acquire", () => {
  test("that is queued sends nothing", async (t) => {
    const rig = await Rig.used(t);
    const cancel = new AbortController();
    const cancelled = assert.rejects(rig.take("a", { signal: cancel.signal }));
    const taking = rig.takeAll("b", "c");
    cancel.abort();
    await Promise.all([cancelled, taking]);
    await rig.settle();
    assert.deepEqual(rig.requests, ["batch b c"]);
  });

  for (const [name, rule] of Object.entries({
    "a grant": results(),
    "a 307": results({ status: 307 }),
    "a fallback": answer(400, problem("invalid")),
  })) {
    test(`is withdrawn at once, and again after ${name}, which close awaits`, async (t) => {
      const rig = await Rig.used(t);
      const cancel = new AbortController();
      rig.node.next("batch", silence);
      const cancelled = assert.rejects(rig.take("a", { signal: cancel.signal }));
      const neighbour = rig.take("b");
      const batch = await rig.node.until("batch");
      cancel.abort();
      await cancelled;
      await rig.node.until("withdraw");
      await rig.settle();
      assert.equal(rig.withdrawals, 1);
      // The second withdrawal has its own time.
      advanceClock(10_000);
      rig.node.next("withdraw", answer(502, ""));
      rule(batch);
      await neighbour;
      assert.ok(await rig.close());
      const aboutA = rig.requests.filter((line) => line.includes(" a"));
      assert.deepEqual(aboutA, ["batch a b", "withdraw a", "withdraw a", "withdraw a"]);
    });
  }

  test("is withdrawn although its batch is still connecting", async (t) => {
    const rig = await Rig.inCompany(t);
    const cancel = new AbortController();
    const cancelled = assert.rejects(rig.take("a", { signal: cancel.signal }));
    const neighbour = rig.take("b");
    await nextTurn();
    cancel.abort();
    await Promise.all([cancelled, neighbour]);
    await rig.close();
    assert.equal(rig.withdrawals, 2);
  });
});

describe("tracing", () => {
  const onRequest = () => {};
  const tracers: Record<string, (t: TestContext) => void> = {
    "OpenTelemetry's context": (t) => {
      const key = Symbol.for("opentelemetry.js.api.1");
      Reflect.set(globalThis, key, { context: {} });
      t.after(() => Reflect.deleteProperty(globalThis, key));
    },
    "a wrapper of http.request": (t) => t.mock.method(http, "request"),
    "a wrapper of https.request": (t) => t.mock.method(https, "request"),
    "a subscriber to requests": (t) => {
      subscribe("http.client.request.start", onRequest);
      t.after(() => unsubscribe("http.client.request.start", onRequest));
    },
  };
  for (const [name, startTracer] of Object.entries(tracers)) {
    test(`turns combining off at ${name}`, async (t) => {
      const rig = await Rig.used(t);
      startTracer(t);
      await rig.takeAll("a", "b");
      assert.deepEqual(rig.requests, ["acquire-lock a", "acquire-lock b"]);
    });
  }

  test("with combine: true has a batch in no trace, and a lone call in its own", async (t) => {
    const trace = new AsyncLocalStorage<string>();
    const { request } = http;
    t.mock.method(http, "request", (options: http.RequestOptions) => {
      const headers = { ...options.headers, trace: trace.getStore() ?? "nobody" };
      return request({ ...options, headers });
    });
    const rig = await Rig.used(t, { combine: true });
    rig.node.next("batch", results({ status: 307 }));
    await Promise.all(["a", "b"].map((name) => trace.run(name, () => rig.take(name))));
    assert.deepEqual(
      rig.node.calls.map((call) => call.request.headers.trace),
      ["nobody", "a"],
    );
  });
});
