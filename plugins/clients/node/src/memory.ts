// The in-memory lock service behind `FakeClient`, for the tests of applications.
//
// It has shared and exclusive locks, semaphores, jobs, rising tokens, and queues in the order of
// arrival. Its grants never expire, so they are never renewed.

import { type Instant, now, steadyNow } from "./clock.js";
import { NotAcquired } from "./errors.js";
import { callTimeoutMs } from "./options.js";
import type {
  Grant,
  GrantId,
  Holder,
  Job,
  LockRequest,
  Outcome,
  Report,
  Service,
} from "./service.js";
import { startTimer } from "./timers.js";

interface Waiter {
  readonly request: LockRequest;
  admit(): void;
}

/** A run of a job. It has no report while it is live, or if it was lost. */
interface Run {
  readonly token: number;
  readonly job: Job;
  /** On the steady clock. The fake and its callers share one clock, so it is the due time too. */
  readonly began: number;
  report?: Report;
}

interface Lock {
  /** The holders, by their tokens. */
  readonly holders: Map<number, Holder & Pick<Grant, "slot">>;
  readonly queue: Set<Waiter>;
}

/**
 * How many released grants the fake remembers, in order to tell a repeated release from a wrong
 * token. The real service forgets old grants too.
 */
const RELEASES_REMEMBERED = 10_000;
/** How many runs of a job the service remembers. */
const RUNS_REMEMBERED = 20;

/**
 * The last token that any fake has taken from the clock. Several grants can fall into one tick of
 * the clock, so without this two fakes could give out the same token.
 */
let lastClockToken = 0;

export class MemoryService implements Service {
  readonly clientId = "fake";
  readonly timeoutMs = callTimeoutMs({});
  /** The locks that a test has told the fake to refuse, with the error to throw. */
  readonly refusals = new Map<string, Error | "held">();
  /** Only locks with a holder are here. */
  readonly #locks = new Map<string, Lock>();
  /** The resource of each released token, the oldest first. */
  readonly #released = new Map<number, string>();
  /** The last runs of each job, the newest first. */
  readonly #runs = new Map<string, Run[]>();
  /**
   * Whether tokens come from the wall clock instead of counting from 1. They then rise from one
   * fake to the next, so real storage that refuses stale tokens accepts them in test after test.
   */
  readonly #hasClockTokens: boolean;
  #lastToken = 0;

  constructor(hasClockTokens = false) {
    this.#hasClockTokens = hasClockTokens;
  }

  get held(): string[] {
    return [...this.#locks.keys()].toSorted();
  }

  /** Leaves the wall clock out, so that a test which moves it does not affect any lock. */
  now(): Instant {
    return { steady: steadyNow(), boot: 0, wall: 0 };
  }

  async acquire(request: LockRequest, signal: AbortSignal): Promise<Grant> {
    const refusal = this.refusals.get(request.resource);
    if (refusal) throw refusal === "held" ? notFree(request, "another-client") : refusal;
    if (!this.#locks.has(request.resource)) refuseRepeat(request, this.#runsOf(request.resource));
    const lock = this.#locks.get(request.resource) ?? { holders: new Map(), queue: new Set() };
    this.#locks.set(request.resource, lock);
    if (lock.queue.size === 0 && admits(lock, request)) return this.#grant(lock, request);
    if (request.waitMs === 0) throw notFree(request, this.clientId);
    refuseWaitForOwnPermit(request);
    return await this.#wait(lock, request, signal);
  }

  async release(grant: Grant, report: Report): Promise<void> {
    const run = this.#runsOf(grant.resource).find(({ token }) => token === grant.token);
    if (this.#release(grant) && run) run.report = report;
  }

  async releaseByToken({ resource, token }: GrantId): Promise<boolean> {
    if (this.#release({ resource, token })) return true;
    if (this.#released.get(token) === resource) return false;
    const detail = `token ${token} does not hold ${resource}`;
    throw new NotAcquired(detail, { code: "not_holder", detail });
  }

  async holders(resource: string): Promise<Holder[]> {
    return [...(this.#locks.get(resource)?.holders.values() ?? [])];
  }

  /** It is never called, because an endless validity needs no renewal. */
  async attempt(): Promise<Outcome[]> {
    return [];
  }

  /** Ends the grant, and returns whether it was held. */
  free({ resource, token }: GrantId): boolean {
    const lock = this.#locks.get(resource);
    if (!lock?.holders.delete(token)) return false;
    admitWaiters(lock);
    if (lock.holders.size === 0) this.#locks.delete(resource);
    return true;
  }

  #release(grant: GrantId): boolean {
    if (!this.free(grant)) return false;
    this.#released.set(grant.token, grant.resource);
    if (this.#released.size > RELEASES_REMEMBERED) {
      const [oldest] = this.#released.keys();
      this.#released.delete(oldest!);
    }
    return true;
  }

  #grant(lock: Lock, { resource, mode, permits, ttlMs, metadata, job }: LockRequest): Grant {
    this.#lastToken = this.#hasClockTokens ? nextClockToken() : this.#lastToken + 1;
    const { clientId } = this;
    const token = this.#lastToken;
    const slot = permits === undefined ? undefined : lowestFreeSlot(lock);
    lock.holders.set(token, { clientId, token, slot, mode, metadata: { ...metadata } });
    const validity = { from: this.now(), ms: Infinity };
    const run = job && this.#beginRun({ resource, token }, job);
    return { resource, token, slot, mode, ttlMs, validity, run };
  }

  #beginRun({ resource, token }: GrantId, job: Job): Grant["run"] {
    const earlier = this.#runsOf(resource);
    const runs = [{ token, job, began: steadyNow() }, ...earlier];
    this.#runs.set(resource, runs.slice(0, RUNS_REMEMBERED));
    return {
      withdraw: () => {
        this.#runs.set(resource, earlier);
        this.free({ resource, token });
      },
    };
  }

  #runsOf(resource: string): Run[] {
    return this.#runs.get(resource) ?? [];
  }

  #wait(lock: Lock, request: LockRequest, signal: AbortSignal): Promise<Grant> {
    return new Promise((resolve, reject) => {
      const leaveQueue = () => {
        stopTimer();
        signal.removeEventListener("abort", onAbort);
        lock.queue.delete(waiter);
      };
      const giveUp = (error: unknown) => {
        leaveQueue();
        // If this waiter was exclusive, shared waiters behind it may fit beside the holders.
        admitWaiters(lock);
        reject(error);
      };
      const onAbort = () => giveUp(signal.reason);
      const waiter: Waiter = {
        request,
        admit: () => {
          leaveQueue();
          resolve(this.#grant(lock, request));
        },
      };
      const stopTimer = startTimer(request.waitMs, () => giveUp(notFree(request, this.clientId)));
      signal.addEventListener("abort", onAbort);
      lock.queue.add(waiter);
    });
  }
}

function nextClockToken(): number {
  const microseconds = now().wall * 1000;
  lastClockToken = Math.max(lastClockToken + 1, microseconds);
  return lastClockToken;
}

function admits(lock: Lock, { mode, permits = Infinity }: LockRequest): boolean {
  if (lock.holders.size >= permits) return false;
  return [...lock.holders.values()].every((held) => held.mode === "shared" && mode === "shared");
}

function lowestFreeSlot(lock: Lock): number {
  const taken = new Set([...lock.holders.values()].map((holder) => holder.slot));
  let slot = 0;
  while (taken.has(slot)) slot += 1;
  return slot;
}

/**
 * Throws if the request would repeat a run. A plain try does so during the at-least time of the
 * newest run, and a request that may wait never does.
 */
function refuseRepeat({ job, waitMs }: LockRequest, runs: Run[]): void {
  const counts = ({ report }: Run) =>
    !job?.until_success || (report !== undefined && !report.hasFailed && !report.waivesAtLeast);
  const blocks = (run: Run) =>
    (job?.period !== undefined && job.period === run.job.period) ||
    (!run.report?.waivesAtLeast && steadyNow() - run.began < run.job.at_least_ms);
  if (waitMs > 0 || !(job ? runs : runs.slice(0, 1)).filter(counts).some(blocks)) return;
  const detail = "the job has already run";
  throw new NotAcquired(detail, { code: "held", reason: "already_ran", detail });
}

function refuseWaitForOwnPermit({ resource, holding, permits = Infinity }: LockRequest): void {
  if (holding.filter((guard) => guard.resource === resource).length < permits) return;
  const detail = "the caller holds all permits of the semaphore itself";
  throw new NotAcquired(detail, { code: "would_deadlock", detail });
}

function admitWaiters(lock: Lock): void {
  for (const waiter of lock.queue) {
    if (!admits(lock, waiter.request)) return;
    waiter.admit();
  }
}

function notFree(request: LockRequest, holder: string): NotAcquired {
  const code = request.waitMs > 0 ? "wait_timeout" : "held";
  const detail = `the lock is held by ${holder}`;
  return new NotAcquired(detail, { code, detail, holders: [{ client_id: holder }] });
}
