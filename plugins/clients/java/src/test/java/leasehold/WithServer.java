package leasehold;

import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterEach;

/** Gives each test a scripted server of its own, and a client that sends each call alone. */
abstract class WithServer {
  final ScriptedServer server = startServer();
  final Client client = Client.builder().servers(server.url()).combine(false).build();

  @AfterEach
  void stop() throws IOException {
    client.close(Duration.ZERO);
    server.close();
  }

  static <T> Future<T> onThread(Callable<T> work) {
    FutureTask<T> task = new FutureTask<>(work);
    new Thread(task).start();
    return task;
  }

  static <E extends Throwable> E failure(Class<E> kind, Future<?> future) {
    return assertInstanceOf(kind, assertThrows(ExecutionException.class, future::get).getCause());
  }

  Guard held(Client holder) throws Exception {
    Future<Guard> guard = onThread(holder.lock("a")::acquire);
    server.next().grant();
    return guard.get();
  }

  private static ScriptedServer startServer() {
    try {
      return new ScriptedServer();
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }
}
