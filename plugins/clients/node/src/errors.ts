// The four ways in which a lock fails.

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

/** A minifier renames classes, so each states its name as text. */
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

/** The lock is held, the wait is over or would deadlock, or the service shed the request. */
export class NotAcquired extends LeaseholdError {
  static {
    setName(this, "NotAcquired");
  }

  /** The client ids of the first holders. */
  readonly holders: string[] = (this.problem.holders ?? []).map((holder) => holder.client_id);
}

/** A policy, a role or a missing credential refuses it. A retry does not help. */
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

/** The lock may be somebody else's. Work under it may be half done. */
export class LockLost extends LeaseholdError {
  static {
    setName(this, "LockLost");
  }

  declare readonly name: "LockLost";
}

/** The errors of Node.js fail `instanceof Error` inside Jest, so this goes by their shape. */
export function messageOf(error: unknown): string {
  const { message, code } = Object(error) as Partial<NodeJS.ErrnoException>;
  return message || code || String(error);
}

/** The functions of Node.js wrap the reason of a signal in an AbortError. */
export function isAbortBy(reason: unknown, error: unknown): boolean {
  const { name, cause } = Object(error) as Partial<Error>;
  return name === "AbortError" && cause === reason;
}

/** The caller gets another error, and the log has the loss. */
export function ignoreLoss(): void {}
