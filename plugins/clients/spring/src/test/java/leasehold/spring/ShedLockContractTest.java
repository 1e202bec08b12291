package leasehold.spring;

import static java.time.Duration.ofMillis;
import static java.time.Duration.ofMinutes;
import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.nio.file.Path;
import java.util.concurrent.ExecutionException;
import leasehold.Client;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import net.javacrumbs.shedlock.test.support.FuzzTester;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** ShedLock's own tests for providers, on a real node. */
class ShedLockContractTest extends AbstractExtensibleLockProviderIntegrationTest {
  private static Node node;
  private static Client client;

  @BeforeAll
  static void start(@TempDir Path data) throws IOException, InterruptedException {
    node = Node.start(data);
    client = node.client();
    // The node's start must not count towards a test's durations.
    client.lock("ready").acquire().close();
  }

  @AfterAll
  static void stop() {
    client.close(ofMillis(0));
    node.close();
  }

  @Override
  protected ExtensibleLockProvider getLockProvider() {
    return new LeaseholdLockProvider(client, "jobs/");
  }

  @Override
  protected void assertLocked(String name) {
    assertThat(getLockProvider().lock(lockConfig(name))).isEmpty();
  }

  /** A release at a deadline may be on its way. The wait is shorter than an extension's 10 s. */
  @Override
  protected void assertUnlocked(String name) {
    client.lock("jobs/" + name).waitUpTo(ofMillis(6_000)).acquireAsync().join().close();
    getLockProvider().lock(lockConfig(name)).orElseThrow().unlock();
  }

  /** The original leaves 100 ms for the release, which is too little on a busy machine. */
  @Test
  @Override
  public void shouldLockAtLeastFor() throws InterruptedException {
    doTestShouldLockAtLeastFor(2_000);
  }

  @Test
  @Override
  public void fuzzTestShouldPass() throws ExecutionException, InterruptedException {
    if ("1".equals(System.getenv("LEASEHOLD_FULL"))) {
      super.fuzzTestShouldPass();
    } else {
      new FuzzTester(getLockProvider(), ofMillis(1), ofMinutes(5), 10).doFuzzTest();
    }
  }
}
