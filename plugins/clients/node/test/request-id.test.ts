// The form of request ids.

import assert from "node:assert/strict";
import { test } from "node:test";
import { newRequestId } from "../src/http/request-id.js";

test("request ids differ, and use all letters and digits and nothing else", () => {
  const ids = Array.from({ length: 1000 }, newRequestId);
  for (const id of ids) assert.match(id, /^[A-Za-z0-9]{23}$/);
  assert.equal(new Set(ids).size, ids.length);
  assert.equal(new Set(ids.join("")).size, 62);
});

test("a request id begins with the time", (t) => {
  t.mock.method(Date, "now", () => 1_800_000_000_000);
  assert.equal(newRequestId().slice(0, 4), "OYqW");
});
