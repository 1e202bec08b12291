package leasehold;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.module.Configuration;
import java.lang.module.ModuleFinder;
import java.nio.file.Path;
import java.util.Set;
import org.junit.jupiter.api.Test;

class ModuleTest {
  @Test
  void anApplicationThatRequiresOnlyTheClientGetsHttpToo() {
    ModuleFinder client = ModuleFinder.of(Path.of("target/classes"));
    Configuration resolved =
        Configuration.empty().resolve(client, ModuleFinder.ofSystem(), Set.of("leasehold"));
    assertTrue(resolved.findModule("java.net.http").isPresent());
  }
}
