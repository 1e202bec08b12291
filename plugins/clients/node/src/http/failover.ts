// Chooses the server for the next attempt, and logs each outage once.

import { steadyNow } from "../clock.js";
import type { Logger } from "../log.js";
import type { Server } from "./server.js";

/** The search for the leader passes over a failed server so long, since a try can take seconds. */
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

  /** Prefers another server, unless the client has left the first one already. */
  moveTo(from: Server, to: Server): void {
    if (this.#current === from) this.#current = to;
  }

  /** Takes the next server that has not failed of late, or else the one whose failure is oldest. */
  #moveOnFrom(server: Server): void {
    if (this.#current !== server) return;
    const next = this.servers.indexOf(server) + 1;
    const ring = [...this.servers.slice(next), ...this.servers.slice(0, next)];
    const longAgo = steadyNow() - AVOID_FOR_MS;
    const failedAt = (it: Server) => Math.max(this.#failedAt.get(it) ?? longAgo, longAgo);
    this.#current = ring.reduce((best, it) => (failedAt(it) < failedAt(best) ? it : best));
  }
}
