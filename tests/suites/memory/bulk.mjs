// A bulk job as a user writes it: one client with default settings, and a call for each row.
// Arguments: the client's package, the number of rows, and `hold` to be the holder beside the job.

import { once } from "node:events";
import { createRequire } from "node:module";

const [folder, rows, role] = process.argv.slice(2);
const { Client } = createRequire(import.meta.url)(folder);
const locks = new Client();

if (role === "hold") {
  await locks.request("holder", { ttlMs: 2000 }, async () => {
    console.log("held");
    await once(process.stdin.resume(), "end");
  });
} else {
  // A client sends full batches only after a small one has succeeded.
  await Promise.all(["first", "second"].map((name) => locks.request(name, {}, async () => {})));
  const calls = Array.from({ length: Number(rows) }, (_, row) =>
    locks.request(`rows/${row}`, {}, async () => {}),
  );
  const outcomes = {};
  for (const { reason } of await Promise.allSettled(calls)) {
    const outcome = reason ? (reason.problem?.reason ?? reason.name) : "done";
    outcomes[outcome] = (outcomes[outcome] ?? 0) + 1;
  }
  console.log(JSON.stringify(outcomes));
}
await locks.close();
