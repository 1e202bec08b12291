// A held lock, and the one timer that renews all locks of a client.

import { type Instant, now, since } from "./clock.js";
import { LeaseholdError, LockLost, type Problem } from "./errors.js";
import { type Answer, ATTEMPT_MAX, type Transport } from "./transport.js";

const TICK = 20;
/** The validity ends this much early, so that the tick that reports it is not late. */
const LEAD = 50;
const BATCH_MAX = 256;
const SENDERS_MAX = 4;
const ENDED = ["grant_ended", "lease_ended", "not_holder", "not_found"];

type Renewed = { valid_for_ms?: number };
export type Grant = { resource: string; token: number; mode: string; ttl_ms: number; valid_for_ms: number };
type Result = { renewed?: Renewed; problem?: Problem };

/** A lock that is renewed until it is released or lost. */
export class Guard implements AsyncDisposable {
  readonly resource: string;
  /** Give it to the storage before the first read and with every write. */
  readonly token: number;
  /** The headers for HTTP storage behind a fence. */
  readonly headers: Readonly<Record<string, string>>;
  /** @internal */
  readonly ttl: number;
  /** @internal Like `#valid`, in milliseconds from `#sent`. */
  due: number;
  /** @internal */
  isClosed = false;
  #keeper: Keeper;
  #maxHold: number;
  #began = now();
  #sent: Instant;
  #valid: number;
  #doubt: string | undefined;
  #loss: LockLost | undefined;
  /** After its task, `runIfFree` leaves the grant to the keeper until this age. */
  #atLeast = 0;
  #stop = new AbortController();

  /** @internal */
  constructor(keeper: Keeper, { value: grant, sent }: Answer<Grant>, maxHold: number) {
    [this.resource, this.token, this.ttl] = [grant.resource, grant.token, grant.ttl_ms];
    const hex = (it: string) => `%${it.charCodeAt(0).toString(16).toUpperCase()}`;
    this.headers = {
      "Fencing-Resource": encodeURIComponent(grant.resource).replaceAll("%2F", "/").replace(/[!'()*]/g, hex),
      "Fencing-Token": `${grant.token}`,
      "Fencing-Mode": grant.mode,
    };
    [this.#keeper, this.#maxHold, this.#sent] = [keeper, maxHold, sent];
    this.#valid = grant.valid_for_ms - LEAD;
    this.due = this.#valid - (this.ttl * 2) / 3;
  }

  /** How long the lock is certain to last from now; 0 once it is lost or released. */
  get remainingMs(): number {
    return this.isClosed ? 0 : this.settle(now());
  }

  /** It is uncertain while it is valid and its last renewal has failed. Lost is final. */
  get state(): "held" | "uncertain" | "lost" {
    return this.remainingMs ? (this.#doubt ? "uncertain" : "held") : "lost";
  }

  /** Aborts with a LockLost if the lock is lost before its release. */
  get signal(): AbortSignal {
    this.settle(now());
    return this.#stop.signal;
  }

  /** Throws a LockLost unless the lock is valid now. */
  check(): void {
    if (!this.remainingMs) throw this.#loss ?? new LockLost(`${this.resource} was released`);
  }

  /**
   * Frees the lock, and throws a LockLost if it was lost first. A second call does nothing. If the
   * service cannot be reached, the lock ends with its TTL.
   */
  release(): Promise<void> {
    return this.close(0);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close(0);
  }

  /** @internal */
  async close(atLeast: number): Promise<void> {
    if (this.isClosed) return;
    this.settle(now());
    [this.isClosed, this.#atLeast] = [true, atLeast];
    if (since(this.#began, now()) >= atLeast) {
      this.#keeper.guards.delete(this);
      if (!ENDED.includes(this.#loss?.code ?? "")) await this.#release();
    }
    if (this.#loss) throw this.#loss;
  }

  async #release(): Promise<void> {
    const body = { resource: this.resource, token: this.token };
    const deadline = performance.now() + Math.min(this.ttl, ATTEMPT_MAX);
    await this.#keeper.transport.call("/v1/release-lock", () => body, deadline).catch((error: unknown) => {
      if (!(error instanceof LeaseholdError) || !ENDED.includes(error.code ?? "")) return;
      // An expiry after the validity has come after the work too.
      if (error.problem.how === "expired" && !this.settle(now())) return;
      this.#loss ??= new LockLost(`${this.resource}: ${error.message}`, error.problem);
    });
  }

  /** @internal Returns the time left. None left is final, whatever the clocks and answers say later. */
  settle(at: Instant): number {
    const left = this.#valid - since(this.#sent, at);
    const hold = this.isClosed ? Infinity : this.#maxHold - since(this.#began, at);
    if (hold <= 0) this.#lose("it was held for maxHoldMs");
    else if (left <= 0) this.#lose(`no renewal was confirmed in time (${this.#doubt ?? "none could be sent"})`);
    return this.#valid ? Math.min(left, hold) : 0;
  }

  #lose(why: string, problem?: Problem): void {
    this.#valid = 0;
    if (this.isClosed || this.#loss) return;
    this.#loss = new LockLost(`${this.resource} is lost: ${why}`, problem);
    this.#stop.abort(this.#loss);
  }

  /** @internal */
  confirm(renewed: Renewed, sent: Instant): void {
    const [at, valid] = [now(), (renewed.valid_for_ms ?? 0) - LEAD];
    if (this.settle(at) && valid - since(sent, at) > this.#valid - since(this.#sent, at)) {
      [this.#sent, this.#valid, this.#doubt] = [sent, valid, undefined];
    }
    this.due = Math.max(this.#valid - (this.ttl * 2) / 3, since(this.#sent, at) + this.ttl / 10);
  }

  /** @internal */
  fail(problem: Problem): void {
    this.#doubt = problem.detail ?? `${problem.code}`;
    if (ENDED.includes(problem.code ?? "")) this.#lose(this.#doubt, problem);
    else if (problem.reason !== "draining") {
      const pause = (0.5 + Math.random() / 2) * Math.min(this.ttl / 20, 300);
      this.due = since(this.#sent, now()) + pause + Math.min(problem.retry_after_ms ?? 0, this.ttl / 3);
    }
  }

  /** @internal The operation that is due, or will be within this share of the TTL. */
  next(at: Instant, early: number): "renew" | "release" | undefined {
    const [age, rest] = [since(this.#sent, at), this.#atLeast - since(this.#began, at)];
    if (this.isClosed && rest <= 0) return this.due < (this.#doubt ? age : Infinity) ? "release" : undefined;
    if (this.isClosed && this.#valid - age > rest) return undefined;
    return age + (this.#doubt ? 0 : early * this.ttl) >= this.due ? "renew" : undefined;
  }
}

/** @internal */
export class Keeper {
  readonly guards = new Set<Guard>();
  #timer: NodeJS.Timeout | undefined;
  #senders = 0;

  constructor(readonly transport: Transport) {}

  keep(guard: Guard): void {
    this.guards.add(guard);
    (this.#timer ??= setInterval(() => this.#tick(), TICK)).ref();
  }

  #tick(): void {
    const at = now();
    for (const guard of this.guards) if (!guard.settle(at)) this.guards.delete(guard);
    const all = [...this.guards];
    // Only a lock that is in use keeps the process alive.
    if (all.every((guard) => guard.isClosed)) this.#timer?.unref();
    if (all.length === 0) {
      clearInterval(this.#timer);
      this.#timer = undefined;
    } else if (this.#senders < SENDERS_MAX && all.some((guard) => guard.next(at, 0))) {
      const due = all.filter((guard) => guard.next(at, 0.1)).sort((a, b) => a.settle(at) - b.settle(at));
      void this.#send(due.slice(0, BATCH_MAX), at);
    }
  }

  async #send(due: Guard[], at: Instant): Promise<void> {
    const operations = due.map((it) => ({ op: it.next(at, 0.1), resource: it.resource, token: it.token }));
    const patience = Math.min(ATTEMPT_MAX, ...due.map((guard) => guard.ttl / 5));
    for (const guard of due) guard.due = Infinity;
    this.#senders++;
    try {
      const { value, sent } = await this.transport.attempt<{ results: Result[] }>("/v1/batch", { operations }, patience);
      due.forEach((guard, index) => {
        const { renewed, problem } = value.results[index]!;
        if (renewed) guard.confirm(renewed, sent);
        else if (problem) guard.fail(problem);
        else this.guards.delete(guard);
      });
    } catch (error) {
      // A refusal of the whole request says nothing about a grant.
      const after = error instanceof LeaseholdError ? error.retryAfterMs : 0;
      for (const guard of due) guard.fail({ detail: (error as Error).message, retry_after_ms: after });
    } finally {
      this.#senders--;
    }
  }
}
