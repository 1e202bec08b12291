package leasehold.spring;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName.Form;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.IterableConfigurationPropertySource;
import org.springframework.core.env.Environment;
import org.springframework.core.env.SystemEnvironmentPropertySource;

/**
 * Reports misspelt properties under {@code leasehold.}, which Spring would ignore in silence.
 *
 * <p>Environment variables are not checked, because Spring maps valid variables to unknown
 * properties under this prefix. Examples are LEASEHOLD_SERVER, which the client reads itself, and
 * the variables that {@code leasehold exec} or Kubernetes set.
 */
final class UnknownProperties {
  private static final System.Logger LOG = System.getLogger("leasehold");
  private static final ConfigurationPropertyName PREFIX = ConfigurationPropertyName.of("leasehold");

  private UnknownProperties() {}

  /**
   * Logs a warning for each unknown name, and throws only for {@code leasehold.server}. Other names
   * do not stop the start, because the application may have its own under this prefix.
   */
  static void report(Environment environment, LeaseholdProperties properties) {
    for (var source : ConfigurationPropertySources.get(environment)) {
      if (source instanceof IterableConfigurationPropertySource names
          && !(source.getUnderlyingSource() instanceof SystemEnvironmentPropertySource)) {
        List<String> unknown =
            names.stream().filter(UnknownProperties::isUnknown).map(Object::toString).toList();
        // With this typo the client would use the default address, which could be another service.
        if (properties.servers() == null && unknown.contains("leasehold.server")) {
          throw new IllegalArgumentException("rename leasehold.server to leasehold.servers");
        }
        unknown.forEach(name -> LOG.log(Level.WARNING, "ignoring the unknown property " + name));
      }
    }
  }

  private static boolean isUnknown(ConfigurationPropertyName name) {
    return PREFIX.isAncestorOf(name)
        && Stream.of(LeaseholdProperties.class.getRecordComponents())
            .noneMatch(known -> known.getName().equalsIgnoreCase(name.getElement(1, Form.UNIFORM)));
  }
}
