// A program whose parts load the client in both ways.

import assert from "node:assert/strict";
import {
  Client,
  Denied,
  LeaseholdError,
  LockLost,
  NotAcquired,
  Unavailable,
} from "leasehold-client";
import required from "./required.cjs";

const errors = { Denied, LeaseholdError, LockLost, NotAcquired, Unavailable };
for (const [name, Kind] of Object.entries(errors)) {
  assert.equal(new Kind("message").name, name);
  assert.equal(required[name], Kind);
}

new Client()
  .request("mixed", {}, () => assert.rejects(new required.Client().acquire("mixed"), NotAcquired))
  .then(() => console.log("done"));
