package leasehold;

import java.lang.System.Logger.Level;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/**
 * Writes to the logger {@code leasehold}. A handler may block, so the event loop hands lines over.
 */
final class Log {
  private static final System.Logger LOGGER = System.getLogger("leasehold");

  /** Lines beyond these are dropped while the handler is stuck. */
  private static final int BACKLOG_MAX = 1_000;

  private final Supplier<Boolean> isOnLoop;
  private final Executor writer =
      new ThreadPoolExecutor(
          0,
          1,
          1,
          TimeUnit.SECONDS,
          new LinkedBlockingQueue<>(BACKLOG_MAX),
          Workers.daemons("leasehold-log"),
          new ThreadPoolExecutor.DiscardPolicy());

  Log(Supplier<Boolean> isOnLoop) {
    this.isOnLoop = isOnLoop;
  }

  void debug(String message) {
    write(Level.DEBUG, message, null);
  }

  void info(String message) {
    write(Level.INFO, message, null);
  }

  void warn(String message) {
    write(Level.WARNING, message, null);
  }

  void fault(Throwable fault) {
    write(Level.ERROR, "the client continues after an unexpected error", fault);
  }

  private void write(Level level, String message, Throwable cause) {
    try {
      if (!LOGGER.isLoggable(level)) {
        return;
      }
      // A server's text must not pass for a further line of the log.
      String line = message.replaceAll("\\p{Cc}", " ");
      Executor where = isOnLoop.get() ? writer : Runnable::run;
      where.execute(() -> log(level, line, cause));
    } catch (RuntimeException | OutOfMemoryError ignored) {
      // A line that cannot be written must not cost a lock.
    }
  }

  /** The default format shows the calling method, which should not be a lambda. */
  private static void log(Level level, String line, Throwable cause) {
    LOGGER.log(level, line, cause);
  }
}
