// Aborts a wait once it is in the queue, and ends without `close`.

import assert from "node:assert/strict";
import { Client } from "leasehold-client";

async function queueLength() {
  const answer = await fetch(`${process.env.LEASEHOLD_SERVER}/v1/lock?resource=short`);
  return (await answer.json()).queue_length;
}

const locks = new Client();
// A guard would keep the process alive, so the holder is a plain request.
await fetch(`${process.env.LEASEHOLD_SERVER}/v1/acquire-lock`, {
  method: "POST",
  headers: { "Content-Type": "application/json" },
  body: JSON.stringify({ resource: "short", client_id: "holder", ttl_ms: 600_000 }),
});
const cancel = new AbortController();
const waiting = locks.acquire("short", { waitMs: 60_000, signal: cancel.signal });
while ((await queueLength()) === 0);
cancel.abort();
await assert.rejects(waiting, { name: "AbortError" });
