// Requires a ticket, sheds on a long queue and caps the TTL.
//
// This is a Leasehold policy: the server calls `evaluate` for each request for a lock. To shed a
// request is to tell its client to retry later.

import { Facts, Int, Load, Policy, Request, Verdict, adjust, allow, deny, shed } from "./leasehold";

const MAX_TTL = new Int("max_ttl_ms", "The longest TTL.").atLeast(1).byDefault(30_000);
const MAX_DEPTH = new Int("max_queue_depth", "Shed once this many wait.").byDefault(100);

function evaluate(request: Request, load: Load, facts: Facts): Verdict {
  if (request.isRenewal) {
    return allow();
  }
  const hasTicket = request.metadata.has("ticket") && request.metadata.get("ticket") != "";
  if (!hasTicket) {
    return deny("missing_ticket", "add a ticket to the metadata");
  }
  if (load.queueDepth >= MAX_DEPTH.value) {
    return shed(1_000, "the queue is full");
  }
  // This is an upper limit: a shorter TTL stays as it is, and renewals cannot exceed it.
  return adjust({ ttlMs: MAX_TTL.value });
}

export const POLICY: Policy = {
  name: "example-assemblyscript",
  version: "0.1.0",
  summary: "Requires a ticket, sheds on a long queue and caps the TTL",
  settings: [MAX_TTL, MAX_DEPTH],
  // The optional inputs that `evaluate` reads from `facts`: "holding", "previous" or "held".
  needs: [],
  evaluate,
};
