package leasehold.spring;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;

/** The network between a client and a node. */
final class Link implements AutoCloseable {
  enum State {
    UP,
    /** Requests arrive, and the connection breaks in the place of the answer. */
    LOSING_ANSWERS,
    DOWN
  }

  private final InetAddress loopback = InetAddress.getByName("127.0.0.1");
  private final ServerSocket listener = new ServerSocket(0, 0, loopback);
  private volatile Node node;
  private volatile State state = State.UP;
  private volatile CompletableFuture<Void> broken = new CompletableFuture<>();

  Link(Node node) throws IOException {
    this.node = node;
    inBackground(this::accept);
  }

  String url() {
    return "http://127.0.0.1:" + listener.getLocalPort();
  }

  void leadTo(Node node) {
    this.node = node;
  }

  /** The future completes when the new state has broken a connection. */
  CompletableFuture<Void> set(State state) {
    broken = new CompletableFuture<>();
    this.state = state;
    return broken;
  }

  @Override
  public void close() throws IOException {
    listener.close();
  }

  private void accept() {
    while (!listener.isClosed()) {
      try {
        connect(listener.accept());
      } catch (IOException closed) {
        // The condition of the loop tells whether the listener has ended.
      }
    }
  }

  private void connect(Socket near) throws IOException {
    try {
      Socket far = new Socket(loopback, node.port());
      inBackground(() -> copy(near, far, () -> state != State.DOWN));
      inBackground(() -> copy(far, near, () -> state == State.UP));
    } catch (IOException nodeIsDown) {
      near.close();
    }
  }

  private void copy(Socket from, Socket to, BooleanSupplier passes) {
    byte[] buffer = new byte[8_192];
    try (from;
        to) {
      to.setTcpNoDelay(true);
      int count;
      while ((count = from.getInputStream().read(buffer)) > 0) {
        if (!passes.getAsBoolean()) {
          broken.complete(null);
          return;
        }
        to.getOutputStream().write(buffer, 0, count);
      }
    } catch (IOException closed) {
      // Either side may end the connection.
    }
  }

  private static void inBackground(Runnable work) {
    Thread thread = new Thread(work);
    thread.setDaemon(true);
    thread.start();
  }
}
