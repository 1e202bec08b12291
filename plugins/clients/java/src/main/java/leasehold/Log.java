package leasehold;

import java.lang.System.Logger.Level;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/**
 * Writes to the {@code System.Logger} named {@code leasehold}. The application's log handler may
 * block, which on the event loop would delay renewals. So the loop's lines are written by a
 * separate thread, and other threads write their lines themselves.
 */
final class Log {
  private static final System.Logger LOGGER = System.getLogger("leasehold");

  /** This many lines can wait for a blocked handler. Further lines are dropped. */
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
      // A message can quote a server. A line break in that text could forge a further log line.
      String line = message.replaceAll("\\p{Cc}", " ");
      Executor where = isOnLoop.get() ? writer : Runnable::run;
      where.execute(() -> log(level, line, cause));
    } catch (RuntimeException | OutOfMemoryError _) {
      // A line that cannot be written must not cost a lock.
    }
  }

  /**
   * This is a named method because the default log format shows the method that calls the logger.
   */
  private static void log(Level level, String line, Throwable cause) {
    LOGGER.log(level, line, cause);
  }
}
