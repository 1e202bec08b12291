// Pays into an account in HTTP storage behind a fence: node pay.js STORAGE_URL AMOUNT

import { Client } from "leasehold-client";

const url = `${process.argv[2]}/account/42`;
const amount = Number(process.argv[3]);

await new Client().request("account/42", { ttlMs: 3000, waitMs: 60_000 }, async (guard) => {
  const call = async (method, body) => {
    const answer = await fetch(url, { method, body, headers: guard.headers, signal: guard.signal });
    if (!answer.ok) throw new Error(`${method}: ${answer.status} ${await answer.text()}`);
    return answer.text();
  };
  // The read carries the token too. From then on no older holder can write.
  const balance = Number(await call("GET")) + amount;
  // A loss aborts the write. If it is on its way already, the fence refuses it with 412.
  await call("PUT", `${balance}`);
  console.log(`token ${guard.token}: balance ${balance}`);
});
