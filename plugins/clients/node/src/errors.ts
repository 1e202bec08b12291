// The four ways in which a lock fails. A wrong argument is a RangeError.

/** The service's answer to a request that it refuses. */
export interface Problem {
  readonly code?: string;
  readonly detail?: string;
  readonly reason?: string;
  readonly how?: string;
  readonly policy?: string;
  readonly retry_after_ms?: number;
  readonly holders?: readonly { readonly client_id: string }[];
}

export class LeaseholdError extends Error {
  /** The service's code, if it has answered. */
  readonly code: string | undefined;
  readonly retryAfterMs: number;

  constructor(
    message: string,
    readonly problem: Problem = {},
  ) {
    super(message);
    this.name = new.target.name;
    this.code = problem.code;
    this.retryAfterMs = problem.retry_after_ms ?? 0;
  }
}

/** The lock is held, the wait is over, or the service shed the request. */
export class NotAcquired extends LeaseholdError {
  /** The client ids of the first holders. */
  readonly holders: string[] = (this.problem.holders ?? []).map((holder) => holder.client_id);
}

/** A policy, a role or a missing credential refuses it. A retry does not help. */
export class Denied extends LeaseholdError {
  declare readonly name: "Denied";
}

/** No server could serve the call in time. */
export class Unavailable extends LeaseholdError {
  declare readonly name: "Unavailable";
}

/** The lock may be somebody else's. Work under it may be half done. */
export class LockLost extends LeaseholdError {
  declare readonly name: "LockLost";
}

export function refusal(status: number, problem: Problem): Error {
  const detail = problem.detail ?? `${problem.code}`;
  if ([401, 403].includes(status)) return new Denied(detail, problem);
  if ([409, 410, 429].includes(status)) return new NotAcquired(detail, problem);
  if ([400, 413, 422].includes(status)) return new RangeError(detail);
  return new Unavailable(detail, problem);
}
