// Requires a ticket, sheds on a long queue and caps the TTL.
// A WIT variant is `{ tag, val }`, and a 64-bit number is a BigInt.

const MAX_TTL = { key: "max_ttl_ms", help: "The longest TTL.", min: 1n, default: 30_000n };
const MAX_DEPTH = { key: "max_queue_depth", help: "Shed once this many wait.", min: 0n, default: 100n };
const KEYS = [MAX_TTL, MAX_DEPTH];

export function describe() {
  return {
    name: "example-javascript",
    version: "0.1.0",
    summary: "Requires a ticket, sheds on a long queue and caps the TTL",
    settings: KEYS.map(({ key, help, default: val }) => ({
      key,
      kind: "int",
      required: false,
      default: { tag: "int", val },
      help,
    })),
  };
}

export function check(settings) {
  return settings.flatMap(({ key, value }) => {
    const known = KEYS.find((one) => one.key === key);
    if (!known) {
      return [{ key, message: `unknown setting; use ${KEYS.map((one) => one.key).join(", ")}` }];
    }
    if (value.tag !== "int" || value.val < known.min) {
      return [{ key, message: `write a whole number of at least ${known.min}` }];
    }
    return [];
  });
}

export function evaluate(request, load, settings) {
  const limit = (known) => settings.find(({ key }) => key === known.key)?.value.val ?? known.default;
  const outcome = (tag, val) => ({ decision: { tag, val }, notes: [] });

  if (request.operation === "renew") {
    return outcome("allow");
  }
  if (!request.metadata.some(([key, value]) => key === "ticket" && value !== "")) {
    return outcome("deny", { code: "missing_ticket", reason: "add a ticket to the metadata" });
  }
  if (load.queueDepth >= limit(MAX_DEPTH)) {
    return outcome("shed", { retryAfterMs: 1_000, reason: "the queue is full" });
  }
  // A cap: it leaves a shorter TTL alone, and it also limits renewals.
  return outcome("adjust", { ttlMs: limit(MAX_TTL) });
}
