package leasehold;


import java.sql.SQLException;
import java.util.ArrayDeque;
import java.util.Objects;
import java.util.Optional;
import java.util.Queue;

/** Recognises the refusals of fenced storage. */
public final class Fencing {
  private static final String STALE_SQL_STATE = "LH001";
  private static final String STALE_REDIS_START = "STALETOKEN {\"code\":\"stale_token\"";

  /** More than frameworks wrap around an error. It also ends a cycle of causes. */
  private static final int ERRORS_MAX = 64;

  private Fencing() {}

  /**
   * Whether the error, or one of its causes, says that the PostgreSQL kit or the Redis library has
   * seen a higher token. The lock is then lost. Null gives false.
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
