package leasehold.spring;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.springframework.boot.convert.DurationStyle;

/**
 * The properties {@code leasehold.jobs.NAME.alert-after}.
 *
 * <p>Spring drops characters such as {@code /} from a property's name, and an environment variable
 * has neither dashes nor case. So only the letters and digits of a job's name count, in any case.
 */
final class Alerts {
  private static final System.Logger LOG = System.getLogger("leasehold");

  /** What follows {@code leasehold.jobs.}, in each of Spring's spellings. */
  private static final Pattern KEY = Pattern.compile("(?i)(.+)\\.alert[-_.]?after");

  /** The service's limit. With a longer time it would refuse every run of the job. */
  private static final Duration AFTER_MAX = Duration.ofDays(400);

  private final Map<String, Duration> byName = new HashMap<>();

  /** Takes the properties under {@code leasehold.jobs.}, and throws if a time is not valid. */
  Alerts(Map<String, String> properties) {
    properties.forEach(
        (key, value) -> {
          Matcher known = KEY.matcher(key);
          if (known.matches()) {
            byName.put(relaxed(known.group(1)), parse(key, value));
          } else {
            LOG.log(Level.WARNING, "ignoring the unknown property leasehold.jobs." + key);
          }
        });
  }

  /** The time after which the job with this ShedLock name is overdue. */
  Optional<Duration> after(String name) {
    return Optional.ofNullable(byName.get(relaxed(name)));
  }

  private static String relaxed(String name) {
    return name.replaceAll("[^\\p{L}\\p{N}]", "").toLowerCase(Locale.ROOT);
  }

  private static Duration parse(String key, String value) {
    try {
      Duration time = DurationStyle.detectAndParse(value.strip());
      if (time.compareTo(AFTER_MAX) <= 0 && time.toMillis() > 0) {
        return time;
      }
    } catch (IllegalArgumentException _) {
      // The message below also names the property.
    }
    String message = "leasehold.jobs.%s: \"%s\" is not a time from 1ms to 400d, such as 26h";
    throw new IllegalArgumentException(message.formatted(key, value));
  }
}
