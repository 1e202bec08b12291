// Recognises a fence's refusal of a stale token, without depending on any driver.

const STALE_SQLSTATE = "LH001";
const STALE_REDIS_PREFIX = 'STALETOKEN {"code":"stale_token"';
/** An AggregateError has a cause for each of its promises, and hardly any has this many. */
const CAUSES_MAX = 10_000;
/** Where errors keep the errors behind them. */
const CAUSE_FIELDS = [
  "cause",
  "errors", // AggregateError
  "error", // SuppressedError
  "suppressed",
  "original", // Sequelize
  "driverError", // TypeORM
  "meta", // Prisma
  "driverAdapterError",
  "replies", // A transaction of node-redis
];

type Fields = Readonly<Record<string, unknown>>;

/**
 * Whether the error, or one of its causes, is the refusal of a stale token by Leasehold's
 * PostgreSQL kit or Redis library. A newer holder has then used the storage.
 */
export function isStaleToken(error: unknown): boolean {
  const causes = new Set([error].filter(isObject));
  // The loop also visits what it adds.
  for (const cause of causes) {
    if (isStaleRefusal(cause)) return true;
    const inner = CAUSE_FIELDS.flatMap((field) => cause[field]).filter(isObject);
    for (const next of inner.slice(0, CAUSES_MAX - causes.size)) causes.add(next);
  }
  return false;
}

function isStaleRefusal({ code, message }: Fields): boolean {
  if (code === STALE_SQLSTATE) return true;
  return typeof message === "string" && message.startsWith(STALE_REDIS_PREFIX);
}

function isObject(value: unknown): value is Fields {
  return typeof value === "object" && value !== null;
}
