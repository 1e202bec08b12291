// Tells a wait or a slow call from a frozen server, once for all attempts at that server.
//
// A server is quiet if it has open attempts, and has answered nothing for `QUIET_AFTER_MS`. The
// prober then probes it. While the probe is unanswered too, the prober asks the other servers
// whether the leader has changed. If it has, the attempts move on without waiting for their
// time-outs.

import { steadyNow } from "../clock.js";
import { withoutCaller } from "../context.js";
import { ATTEMPT_MAX_MS } from "../service.js";
import { startIoTimeout, startTimer } from "../timers.js";
import type { Exchange, HttpRequest, HttpResponse } from "./exchange.js";
import type { Failover } from "./failover.js";
import { AttemptFailure } from "./failure.js";
import type { Server } from "./server.js";

/** This and the probe's time-out fit into the 3 s that a place in line outlives its node. */
const QUIET_AFTER_MS = 350;
/** The other servers name the old leader until the election, so one question would not do. */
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
  /** The open attempts, and whether each is a wait. */
  readonly #attempts = new Map<Exchange, boolean>();
  #heardAt: number | undefined;
  #silentSince = 0;
  #isScheduled = false;
  /** Whether another prober has a question open at this server. */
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
    // A timer can be a millisecond early, and an idle waiter would then wake twice for one probe.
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
        // The other attempts have time-outs of their own, which may be longer on a slow network.
        for (const [attempt, isWait] of this.#attempts) if (isWait) attempt.fail(error);
      } else {
        // A server that fails in another way ends its attempts by itself.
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

  /** Moves all attempts to the other server, if that has seen the leader change in the silence. */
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
