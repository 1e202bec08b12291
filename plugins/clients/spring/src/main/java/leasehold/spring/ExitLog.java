package leasehold.spring;

import java.util.logging.Handler;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * Keeps the lines of the logger {@code leasehold} flowing to the application's log while the JVM
 * exits.
 *
 * <p>Those lines normally pass through {@code java.util.logging}, where a root handler of Spring
 * Boot forwards them. At exit, the shutdown hook of {@code java.util.logging} removes all handlers,
 * while Spring's own hook may still be waiting for jobs and closing the client. Warnings about
 * locks that stay held would then be lost. This handler puts itself back after that removal, and
 * forwards lines to Spring's logging whenever the root logger has no handler.
 */
final class ExitLog extends Handler {
  /** A strong reference, because an unreferenced logger is garbage-collected with its handlers. */
  private static final Logger SOURCE = Logger.getLogger("leasehold");

  private static final ExitLog INSTANCE = new ExitLog();

  /**
   * Stops an endless recursion if the application's log is {@code java.util.logging} itself, which
   * hands a forwarded line back to this handler.
   */
  private final ThreadLocal<Boolean> isForwarding = ThreadLocal.withInitial(() -> false);

  private ExitLog() {}

  /** Adds the handler to the logger. A second call does not add it twice. */
  static synchronized void install() {
    SOURCE.removeHandler(INSTANCE);
    SOURCE.addHandler(INSTANCE);
  }

  @Override
  public void publish(LogRecord line) {
    boolean hasUsualWay = Logger.getLogger("").getHandlers().length > 0;
    if (hasUsualWay || isForwarding.get()) {
      return;
    }
    isForwarding.set(true);
    try {
      forward(line);
    } finally {
      isForwarding.remove();
    }
  }

  private static void forward(LogRecord line) {
    Log target = LogFactory.getLog(SOURCE.getName());
    if (line.getLevel().intValue() >= Level.WARNING.intValue()) {
      target.warn(line.getMessage(), line.getThrown());
    } else if (line.getLevel().intValue() >= Level.INFO.intValue()) {
      target.info(line.getMessage(), line.getThrown());
    }
  }

  @Override
  public void flush() {}

  /** Adds the handler again. {@code java.util.logging} calls this just after it has removed it. */
  @Override
  public void close() {
    SOURCE.addHandler(this);
  }
}
