// Pays into an account in HTTP storage behind a fence: PAYMENT_ID=ID node pay.js STORAGE_URL AMOUNT
//
// A fence is a check in front of the storage that refuses a token lower than the highest it has
// seen.
//
// The lock can be lost after the write has succeeded, and the payment may then be run again. So the
// write stores the payment's id in a line below the balance, and a second run adds nothing. A fence
// cannot stop a call to an outside payment provider: see docs/charge-once.md.

import { Client } from "leasehold-client";

const url = `${process.argv[2]}/account/42`;
const amount = Number(process.argv[3]);
const payment = process.env.PAYMENT_ID ?? "";
if (!Number.isSafeInteger(amount)) throw new Error(`${process.argv[3]} is not a whole amount`);
if (!/^.+$/.test(payment)) {
  throw new Error(`PAYMENT_ID="${payment}" must name the payment in one line, the same in a retry`);
}

await new Client().request("account/42", { ttlMs: 3000, waitMs: 60_000 }, async (guard) => {
  const call = async (method, body) => {
    const answer = await fetch(url, { method, body, headers: guard.headers, signal: guard.signal });
    if (!answer.ok) throw new Error(`${method}: ${answer.status} ${await answer.text()}`);
    return answer.text();
  };
  // The read carries the token too. From then on the fence lets no older holder write.
  const [firstLine, ...paid] = (await call("GET")).split("\n").filter(Boolean);
  let balance = Number(firstLine);
  if (!paid.includes(payment)) {
    balance += amount;
    // A loss of the lock aborts the write. If the write is already on its way, and a newer holder
    // has used the account, the fence refuses it with 412.
    await call("PUT", [balance, ...paid, payment].join("\n"));
  }
  console.log(`token ${guard.token}: balance ${balance}`);
});
