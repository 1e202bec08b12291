import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.concurrent.TimeoutException;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.redisson.Redisson;
import org.redisson.api.RFencedLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Runs the workers with Curator or Redisson. */
final class Rivals {
  public static void main(String[] arguments) throws Exception {
    switch (arguments[0]) {
      case "curator" -> serveCurator(arguments[1]);
      case "redisson" -> serveRedisson(arguments[1]);
      default -> throw new IllegalArgumentException("there is no library " + arguments[0]);
    }
  }

  private static void serveCurator(String address) throws Exception {
    var retries = new ExponentialBackoffRetry(1000, 3);
    try (CuratorFramework client = CuratorFrameworkFactory.newClient(address, retries)) {
      client.start();
      client.blockUntilConnected();
      Workers.serve(name -> curator(new InterProcessMutex(client, "/" + name)));
    }
  }

  private static Workers.Lock curator(InterProcessMutex mutex) {
    return hold -> {
      if (!mutex.acquire(Workers.WAIT.toSeconds(), SECONDS)) {
        throw new TimeoutException("the wait has timed out");
      }
      hold.run();
      mutex.release();
    };
  }

  private static void serveRedisson(String address) throws Exception {
    Config config = new Config();
    config.useSingleServer().setAddress("redis://" + address);
    RedissonClient client = Redisson.create(config);
    try {
      Workers.serve(name -> redisson(client.getFencedLock(name)));
    } finally {
      client.shutdown();
    }
  }

  private static Workers.Lock redisson(RFencedLock lock) {
    return hold -> {
      if (lock.tryLockAndGetToken(Workers.WAIT.toSeconds(), SECONDS) == null) {
        throw new TimeoutException("the wait has timed out");
      }
      hold.run();
      lock.unlock();
    };
  }
}
