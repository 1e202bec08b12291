// Requires a ticket, sheds on a long queue and caps the TTL.
//
// This is a Leasehold policy: the server calls `evaluate` for each request for a lock. To shed a
// request is to tell its client to retry later.

import { adjust, allow, deny, int, policy, shed } from "./leasehold.js";

export default policy({
  name: "example-javascript",
  version: "0.1.0",
  summary: "Requires a ticket, sheds on a long queue and caps the TTL",
  settings: {
    max_ttl_ms: int("The longest TTL.", { min: 1, default: 30_000 }),
    max_queue_depth: int("Shed once this many wait.", { default: 100 }),
  },
  // The optional inputs that `evaluate` reads from `facts`: "holding", "previous" or "held".
  needs: [],

  evaluate(request, load, facts, settings) {
    if (request.isRenewal) {
      return allow();
    }
    if (!request.metadata.ticket) {
      return deny("missing_ticket", "add a ticket to the metadata");
    }
    if (load.queueDepth >= settings.max_queue_depth) {
      return shed(1_000, "the queue is full");
    }
    // This is an upper limit: a shorter TTL stays as it is, and renewals cannot exceed it.
    return adjust({ ttlMs: settings.max_ttl_ms });
  },
});
