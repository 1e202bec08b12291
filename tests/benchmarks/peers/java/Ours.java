import leasehold.Client;
import leasehold.Guard;

/** Runs the workers with Leasehold's client. */
final class Ours {
  public static void main(String[] arguments) throws Exception {
    try (Client locks = Client.create()) {
      Workers.serve(name -> lock(locks, name));
    }
  }

  private static Workers.Lock lock(Client locks, String name) {
    return hold -> {
      try (Guard _ = locks.lock(name).waitUpTo(Workers.WAIT).acquire()) {
        hold.run();
      }
    };
  }
}
