// Recognises the error with which a database refuses a stale fencing token, without depending on
// any database driver. A token is stale if the storage has already seen a higher one.

/** The SQLSTATE that Leasehold's fence, its check of tokens inside PostgreSQL, raises. */
const STALE_SQLSTATE = "LH001";
/** The start of the error of Leasehold's fence for Redis. */
const STALE_REDIS_PREFIX = 'STALETOKEN {"code":"stale_token"';
/**
 * Prisma's Rust engine throws this error if a trigger refuses a model's write. The error has no
 * field for the SQLSTATE, so its message is searched.
 */
const PRISMA_UNKNOWN_ERROR = "PrismaClientUnknownRequestError";
/**
 * Prisma's engine escapes the quotes in the database's text, so no user's value that the message
 * quotes can contain this string.
 */
const STALE_IN_PRISMA_MESSAGE = `QueryError(PostgresError { code: "${STALE_SQLSTATE}"`;
/** Bounds the search. It is high because an AggregateError has a cause for each of its promises. */
const CAUSES_MAX = 10_000;
/** The fields in which errors keep the errors that caused them. */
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
 * fence for PostgreSQL or Redis. A newer holder has then used the storage.
 */
export function isStaleToken(error: unknown): boolean {
  const causes = new Set([error].filter(isObject));
  // A loop over a Set also visits the elements that are added during the loop, each of them once.
  for (const cause of causes) {
    if (isStaleRefusal(cause)) return true;
    const inner = CAUSE_FIELDS.flatMap((field) => cause[field]).filter(isObject);
    for (const next of inner.slice(0, CAUSES_MAX - causes.size)) causes.add(next);
  }
  return false;
}

function isStaleRefusal({ code, message, name }: Fields): boolean {
  if (code === STALE_SQLSTATE) return true;
  if (typeof message !== "string") return false;
  if (name === PRISMA_UNKNOWN_ERROR) return message.includes(STALE_IN_PRISMA_MESSAGE);
  return message.startsWith(STALE_REDIS_PREFIX);
}

function isObject(value: unknown): value is Fields {
  return typeof value === "object" && value !== null;
}
