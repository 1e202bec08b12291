// Detects a frozen server, so that the attempts at it move to another server early.
//
// A frozen server and an acquire that waits for a lock are both silent. So a client with several
// servers has a prober for each, which acts once for all open attempts (requests) at that server:
//
// - The server is quiet if it has open attempts, and has answered nothing for `QUIET_AFTER_MS`. The
//   prober then sends it a probe, a request for `/livez`.
// - If the probe times out, the attempts that wait for a lock are failed, and the transport retries
//   them elsewhere. Their own timeouts would come only after the whole wait.
// - While the probe is unanswered, the prober asks the other servers how long ago the leader
//   changed. If it changed during the silence, all attempts move to the server that said so. A
//   cluster replaces a frozen leader sooner than an attempt times out.
//
// See docs/client-design.md#a-frozen-leader.

import { steadyNow } from "../clock.js";
import { withoutCaller } from "../context.js";
import { ATTEMPT_MAX_MS } from "../service.js";
import { startIoTimeout, startTimer } from "../timers.js";
import type { Exchange, HttpRequest, HttpResponse } from "./exchange.js";
import type { Failover } from "./failover.js";
import { AttemptFailure } from "./failure.js";
import type { Server } from "./server.js";

/**
 * With this and the probe's timeout, a waiting acquire leaves a frozen server after about 1.4 s of
 * silence. That is soon enough to reclaim its place in the lock's queue at another server.
 */
const QUIET_AFTER_MS = 350;
/**
 * The other servers are asked in turn at this interval. One question would not do, because they
 * know of no new leader until the election is over.
 */
const ASK_EVERY_MS = 100;
const BACKGROUND = { isBackground: true };
const PROBE: HttpRequest = {
  path: "/livez",
  waitMs: 0,
  timeoutMs: 1000,
  isUrgent: true,
  ...BACKGROUND,
};

export class Prober {
  /** The open attempts, and for each whether it is an acquire that may wait for its lock. */
  readonly #attempts = new Map<Exchange, boolean>();
  /** The time of the server's last answer. */
  #heardAt: number | undefined;
  /**
   * When the present silence began: at the last answer or failed probe, or when an attempt began
   * while no other was open.
   */
  #silentSince = 0;
  #isScheduled = false;
  /** Whether another prober is asking this server how long ago the leader changed. */
  #isAsked = false;
  #stopAsking: (() => void) | undefined;

  constructor(
    private readonly server: Server,
    private readonly failover: Failover,
    private readonly probers: ReadonlyMap<Server, Prober>,
  ) {}

  watch(attempt: Exchange, isWait: boolean): void {
    if (this.#attempts.size === 0) this.#silentSince = steadyNow();
    this.#attempts.set(attempt, isWait);
    const forget = () => this.#attempts.delete(attempt);
    this.#answerTo(attempt).then(forget, forget);
    if (!this.#isScheduled) withoutCaller(() => this.#schedule());
  }

  async #answerTo(exchange: Exchange): Promise<HttpResponse> {
    const response = await exchange.response;
    this.#heardAt = this.#silentSince = steadyNow();
    return response;
  }

  get #isQuiet(): boolean {
    return this.#attempts.size > 0 && steadyNow() - this.#silentSince >= QUIET_AFTER_MS;
  }

  #schedule(): void {
    this.#isScheduled = this.#attempts.size > 0;
    // The extra millisecond is there because a timer can fire that much early. The server would
    // then not be quiet yet, and the process would wake twice for one probe.
    const inMs = this.#silentSince + QUIET_AFTER_MS + 1 - steadyNow();
    if (this.#isScheduled) startTimer(inMs, () => void this.#wake(), BACKGROUND);
  }

  async #wake(): Promise<void> {
    if (this.#isQuiet) await this.#probe();
    this.#schedule();
  }

  async #probe(): Promise<void> {
    this.#stopAsking = startIoTimeout(0, ASK_EVERY_MS, () => this.#askOthers(0), BACKGROUND);
    try {
      await this.#answerTo(this.server.send(PROBE));
    } catch (error) {
      if (error instanceof AttemptFailure && error.kind === "timeout") {
        // Only waits are failed. The other attempts have timeouts of their own, which may be longer
        // than the probe's and must get their chance on a slow network.
        for (const [attempt, isWait] of this.#attempts) if (isWait) attempt.fail(error);
      } else {
        // The server is not frozen, and its attempts get errors of their own.
        this.#silentSince = steadyNow();
      }
    }
    this.#stopAsking();
  }

  #askOthers(turn: number): void {
    const others = [...this.probers.values()].filter((it) => it !== this);
    const other = others[turn % others.length]!;
    if (this.#isQuiet && !other.#isAsked) void this.#ask(other);
    this.#stopAsking = startTimer(ASK_EVERY_MS, () => this.#askOthers(turn + 1), BACKGROUND);
  }

  /**
   * Asks another server how long ago the leader changed. If that was after the quiet server was
   * last heard, it makes the client prefer the other server, and fails all attempts so that they
   * are retried there.
   */
  async #ask(other: Prober): Promise<void> {
    other.#isAsked = true;
    const answer = await other.#answerTo(other.server.send(PROBE)).catch(() => undefined);
    other.#isAsked = false;
    const ageMs = `${answer?.headers["leasehold-leader-age-ms"]}`;
    if (!/^\d+$/.test(ageMs) || !this.#isQuiet) return;
    const unheardMs = Math.min(steadyNow() - (this.#heardAt ?? this.#silentSince), ATTEMPT_MAX_MS);
    if (Number(ageMs) >= unheardMs) return;
    this.failover.moveTo(this.server, other.server);
    const failure = new AttemptFailure("timeout", "no answer, and the leader has changed");
    for (const attempt of this.#attempts.keys()) attempt.fail(failure);
  }
}
