package leasehold;


import java.sql.SQLException;
import java.util.ArrayDeque;
import java.util.Objects;
import java.util.Optional;
import java.util.Queue;

/**
 * Recognises the error with which fenced storage refuses a stale token. Fenced storage remembers
 * the highest token that it has seen for each lock, and refuses an earlier holder's lower token.
 */
public final class Fencing {
  private static final String STALE_SQL_STATE = "LH001";
  private static final String STALE_REDIS_START = "STALETOKEN {\"code\":\"stale_token\"";

  /** The search examines this many nested errors at most, so that a cycle of causes ends it. */
  private static final int ERRORS_MAX = 64;

  private Fencing() {}

  /**
   * Whether the error, or one of its causes, says that Leasehold's fence in PostgreSQL or Redis has
   * seen a higher token. The lock is then lost. Returns false for null.
   */
  public static boolean isStaleToken(Throwable error) {
    Queue<Throwable> pending = new ArrayDeque<>();
    Optional.ofNullable(error).ifPresent(pending::add);
    for (int seen = 0; seen < ERRORS_MAX && !pending.isEmpty(); seen++) {
      Throwable next = pending.remove();
      String message = Objects.requireNonNullElse(next.getMessage(), "");
      if (message.startsWith(STALE_REDIS_START) || STALE_SQL_STATE.equals(sqlState(next))) {
        return true;
      }
      Optional.ofNullable(next.getCause()).ifPresent(pending::add);
      if (next instanceof SQLException batch) {
        Optional.ofNullable(batch.getNextException()).ifPresent(pending::add);
      }
    }
    return false;
  }

  private static Object sqlState(Throwable error) {
    if (error instanceof SQLException jdbc) {
      return jdbc.getSQLState();
    }
    try {
      // The errors of R2DBC and Vert.x have this method, and the client depends on neither.
      return error.getClass().getMethod("getSqlState").invoke(error);
    } catch (ReflectiveOperationException absent) {
      return null;
    }
  }
}
