// `FakeClient`, with which an application tests its use of locks without a Leasehold service. It is
// the real `Client` on top of an in-memory service.

/// <reference lib="esnext.disposable" preserve="true" />

import { Client } from "./client.js";
import { Keeper } from "./keeper.js";
import { createLog, quote } from "./log.js";
import { MemoryService } from "./memory.js";

export interface FakeOptions {
  /**
   * Takes each token from the clock, in microseconds since 1970, instead of counting from 1. Such
   * tokens rise from one fake to the next, so real storage that refuses stale tokens accepts them
   * in test after test.
   */
  readonly clockTokens?: boolean;
}

/**
 * A Client with its locks in memory. The locks exclude each other, have queues and give rising
 * tokens, but never expire. `waitMs`, `maxHoldMs` and `atLeastMs` run in real time, even under fake
 * timers.
 */
export class FakeClient extends Client {
  readonly #service: MemoryService;
  readonly #keeper: Keeper;

  constructor(options?: FakeOptions) {
    const service = new MemoryService(options?.clockTokens);
    const keeper = new Keeper(service, createLog());
    super(keeper);
    this.#service = service;
    this.#keeper = keeper;
  }

  /** The names of the locks that are held, sorted. */
  get held(): string[] {
    return this.#service.held;
  }

  /** New requests for the lock fail at once: with the error, or as if another client held it. */
  refuse(resource: string, error?: Error): void {
    this.#service.refusals.set(resource, error ?? "held");
  }

  /** Undoes `refuse`. */
  allow(resource: string): void {
    this.#service.refusals.delete(resource);
  }

  /** Takes the lock from its holders, as a forced release does. Throws if it has none. */
  lose(resource: string): void {
    const holds = this.#keeper.holdsOf(resource).filter((hold) => !hold.renewal.isOver);
    if (holds.length === 0) throw new RangeError(`the lock ${quote(resource)} is not held`);
    const problem = { code: "grant_ended", how: "forced", detail: "the test has ended the grant" };
    for (const hold of holds) {
      this.#keeper.revoke(hold, problem);
      this.#service.free(hold.grant);
    }
  }
}
