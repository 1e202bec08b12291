// Makes request ids. The service recognises the retry of an acquire by its id.
//
// An id has 23 characters, which a node can store without an allocation. The first four are the
// time, so that consecutive ids lie together in the node's sorted map, and the others are random.
// All are letters or digits, because an id that began with a hyphen would pass for a flag on a
// command line.

import { randomBytes } from "node:crypto";

const DIGITS = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const TIME_UNITS_MS = [62 ** 3, 62 ** 2, 62, 1];
const RANDOM_LENGTH = 19;
/** One call to the system's generator serves over a hundred ids. */
const BYTES_AT_ONCE = 3072;

/** Random letters and digits that no id has used yet. */
let unused = "";

export function newRequestId(): string {
  while (unused.length < RANDOM_LENGTH) {
    unused = randomBytes(BYTES_AT_ONCE).toString("base64").replace(/[+/]/g, "");
  }
  const nowMs = Date.now();
  const time = TIME_UNITS_MS.map((unit) => DIGITS.at(Math.floor(nowMs / unit) % 62)).join("");
  const id = time + unused.slice(0, RANDOM_LENGTH);
  unused = unused.slice(RANDOM_LENGTH);
  return id;
}
