// Loads the client under the fake timers of a test tool: node faked.cjs sinon|node:test

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { createServer } = require("node:net");

const DAY = 86_400_000;
const realTimeout = setTimeout;

/** Each starts the fake timers, and returns how to move their clock and how to restore them. */
const TOOLS = {
  sinon() {
    // Node's own HTTP client needs the real `nextTick`.
    const clock = require("sinon").useFakeTimers({ toNotFake: ["nextTick"] });
    return { tick: (ms) => clock.tick(ms), restore: () => clock.restore() };
  },
  "node:test"() {
    const { timers } = require("node:test").mock;
    timers.enable();
    return { tick: (ms) => timers.tick(ms), restore: () => timers.reset() };
  },
};
const fake = TOOLS[process.argv[2]]();
const { Client, Unavailable } = require("leasehold-client");

async function untilRenewed(guard) {
  for (let leftMs = Infinity; guard.remainingMs <= leftMs; guard.check()) {
    leftMs = guard.remainingMs;
    await new Promise((resolve) => realTimeout(resolve, 20));
  }
}

async function timeOut() {
  const silent = createServer((socket) => socket.unref()).unref();
  await once(silent.listen(0, "127.0.0.1"), "listening");
  const client = new Client({ servers: `http://127.0.0.1:${silent.address().port}`, timeoutMs: 50 });
  await assert.rejects(client.leader("faked"), Unavailable);
}

function burst(locks) {
  return Promise.all([..."abcd"].map((name) => locks.request(`faked/${name}`, {}, () => {})));
}

async function main() {
  const locks = new Client();
  await burst(locks);
  await locks.request("faked", { ttlMs: 4000 }, (guard) => {
    fake.tick(DAY);
    return untilRenewed(guard);
  });
  await timeOut();
  fake.restore();
  await burst(locks);
  await timeOut();
  // No stopped timer may keep the process alive.
  await locks.runIfFree(`faked/${process.pid}`, { atLeastMs: 600_000 }, () => {});
  console.log("done");
}

void main();
