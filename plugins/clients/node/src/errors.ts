// The errors that an application sees. A lock fails in one of four ways, each with a subclass of
// `LeaseholdError`: NotAcquired, Denied, Unavailable and LockLost.

/** The service's answer to a request that it refuses. */
export interface Problem {
  readonly code?: string;
  readonly detail?: string;
  readonly field?: string;
  readonly allowed?: string;
  readonly reason?: string;
  readonly how?: string;
  readonly policy?: string;
  readonly retry_after_ms?: number;
  readonly holders?: readonly { readonly client_id: string }[];
}

/** Sets the `name` of an error class from a literal, because a minifier renames classes. */
function setName(kind: { prototype: Error }, value: string): void {
  Object.defineProperty(kind.prototype, "name", { value, writable: true, configurable: true });
}

export class LeaseholdError extends Error {
  static {
    setName(this, "LeaseholdError");
  }

  /** The service's code, if it has answered. */
  readonly code: string | undefined;
  readonly retryAfterMs: number;

  constructor(
    message: string,
    readonly problem: Problem = {},
    options?: { cause?: unknown },
  ) {
    super(message, options);
    // An application's subclass is named after itself.
    const { prototype } = new.target;
    this.name = Object.hasOwn(prototype, "name") ? prototype.name : new.target.name;
    this.code = problem.code;
    this.retryAfterMs = problem.retry_after_ms ?? 0;
  }
}

/**
 * The lock is held, the wait is over or would deadlock, or the service has shed the request
 * (refused it because of load).
 */
export class NotAcquired extends LeaseholdError {
  static {
    setName(this, "NotAcquired");
  }

  /** The client ids of the first holders. */
  readonly holders: string[] = (this.problem.holders ?? []).map((holder) => holder.client_id);
}

/**
 * The request was refused by a policy, or for want of a role or a credential. A retry does not
 * help.
 */
export class Denied extends LeaseholdError {
  static {
    setName(this, "Denied");
  }

  declare readonly name: "Denied";
}

/** No server could serve the call in time. */
export class Unavailable extends LeaseholdError {
  static {
    setName(this, "Unavailable");
  }

  declare readonly name: "Unavailable";
}

/** Another client may hold the lock by now. Work under it may be half done. */
export class LockLost extends LeaseholdError {
  static {
    setName(this, "LockLost");
  }

  declare readonly name: "LockLost";
}

/**
 * A text for anything that was thrown. It goes by the value's fields, because inside Jest the
 * errors of Node.js fail `instanceof Error`.
 */
export function messageOf(error: unknown): string {
  const { message, code } = Object(error) as Partial<NodeJS.ErrnoException>;
  return message || code || String(error);
}

/** Whether the error is the AbortError in which Node.js wraps this reason of an aborted signal. */
export function isAbortBy(reason: unknown, error: unknown): boolean {
  const { name, cause } = Object(error) as Partial<Error>;
  return name === "AbortError" && cause === reason;
}

/**
 * Catches the LockLost of a release whose caller gets another result anyway. The loss has already
 * been logged.
 */
export function ignoreLoss(): void {}
