package leasehold.spring;

import java.util.logging.Handler;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * Takes the logger {@code leasehold} to the application's log while the JVM exits.
 *
 * <p>Its lines go through {@code java.util.logging}, whose shutdown hook removes all handlers, and
 * so Boot's bridge, while Spring's hook is still waiting for jobs and closing the client.
 */
final class ExitLog extends Handler {
  /** A logger that nobody refers to is collected with its handlers. */
  private static final Logger SOURCE = Logger.getLogger("leasehold");

  private static final ExitLog INSTANCE = new ExitLog();

  /** A line comes back here if the application's log is {@code java.util.logging} itself. */
  private final ThreadLocal<Boolean> isForwarding = ThreadLocal.withInitial(() -> false);

  private ExitLog() {}

  /** It may be called again. */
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

  /** The reset calls this after it has removed the handler. */
  @Override
  public void close() {
    SOURCE.addHandler(this);
  }
}
