// Requires a ticket, sheds on a long queue and caps the TTL.

import { Input, Key, about, adjustTtl, allow, deny, problems, shed } from "./leasehold";

export { cabi_realloc } from "./leasehold";

const MAX_TTL = new Key("max_ttl_ms", "The longest TTL.", 1, 30_000);
const MAX_DEPTH = new Key("max_queue_depth", "Shed once this many wait.", 0, 100);
const KEYS = [MAX_TTL, MAX_DEPTH];

export function describe(): usize {
  const summary = "Requires a ticket, sheds on a long queue and caps the TTL";
  return about("example-assemblyscript", "0.1.0", summary, KEYS);
}

export function check(settings: usize, count: i32): usize {
  return problems(settings, count, KEYS);
}

export function evaluate(at: usize): usize {
  const input = new Input(at);
  if (input.isRenewal) return allow();
  if (input.metadata("ticket") == "") return deny("missing_ticket", "add a ticket to the metadata");
  if (i64(input.queueDepth) >= input.setting(MAX_DEPTH)) return shed(1_000, "the queue is full");
  // A cap: it leaves a shorter TTL alone, and it also limits renewals.
  return adjustTtl(input.setting(MAX_TTL));
}
