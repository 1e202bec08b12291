// Chooses the server for the next attempt, and logs each outage once.
//
// The client stays with one server until that server fails, or shows that it is not the cluster's
// leader by forwarding a request. It then moves on to the next server, and so ends up at the
// leader.

import { steadyNow } from "../clock.js";
import type { Logger } from "../log.js";
import type { Server } from "./server.js";

/**
 * How long the search for the leader skips a server that has failed. Trying a dead server again can
 * cost a call seconds.
 */
const AVOID_FOR_MS = 30_000;

export class Failover {
  readonly servers: readonly Server[];
  readonly #log: Logger;
  /** The time of the last failure of each server that has not answered since. */
  readonly #failedAt = new Map<Server, number>();
  #current: Server;

  constructor(servers: readonly Server[], log: Logger) {
    this.servers = servers;
    this.#log = log;
    this.#current = servers[0]!;
  }

  get current(): Server {
    return this.#current;
  }

  noteFailure(server: Server, why: string): void {
    if (!this.#failedAt.has(server)) {
      this.#log.warn(`requests to the server ${server.url} are failing: ${why}`);
    }
    this.#failedAt.set(server, steadyNow());
    this.#moveOnFrom(server);
  }

  noteAnswer(server: Server, isLeader: boolean): void {
    if (this.#failedAt.delete(server)) this.#log.info(`${server.url} is back`);
    if (!isLeader) this.#moveOnFrom(server);
  }

  /** Prefers the server `to`, unless the client has already left the server `from`. */
  moveTo(from: Server, to: Server): void {
    if (this.#current === from) this.#current = to;
  }

  /**
   * Leaves the server, unless another call has done so already. It takes the next server that has
   * not failed within `AVOID_FOR_MS`, or else the server whose failure is the oldest.
   */
  #moveOnFrom(server: Server): void {
    if (this.#current !== server) return;
    const next = this.servers.indexOf(server) + 1;
    const ring = [...this.servers.slice(next), ...this.servers.slice(0, next)];
    const longAgo = steadyNow() - AVOID_FOR_MS;
    const failedAt = (it: Server) => Math.max(this.#failedAt.get(it) ?? longAgo, longAgo);
    this.#current = ring.reduce((best, it) => (failedAt(it) < failedAt(best) ? it : best));
  }
}
