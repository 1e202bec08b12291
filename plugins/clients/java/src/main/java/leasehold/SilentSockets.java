package leasehold;

import java.io.IOException;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.util.ArrayList;
import java.util.List;

/**
 * Watches the sockets on which a {@link SocketTransfer} is waiting for the response to begin. A
 * request that waits for a lock can be silent for many seconds, and a blocking read would take one
 * thread for each waiter. Here one worker thread watches all such sockets with a selector. That
 * worker starts on demand, and ends when no socket is left.
 */
final class SilentSockets {
  private final Workers workers;

  /** Null while there is no socket to watch. */
  private Selector selector;

  SilentSockets(Workers workers) {
    this.workers = workers;
  }

  /** Makes the channel non-blocking, and calls {@code onReadable} once when it can be read. */
  synchronized void watch(SocketChannel channel, Runnable onReadable) throws IOException {
    if (selector == null) {
      Selector opened = Selector.open();
      workers.offload(() -> serve(opened));
      selector = opened;
    }
    try {
      channel.configureBlocking(false).register(selector, SelectionKey.OP_READ, onReadable);
    } finally {
      selector.wakeup();
    }
  }

  /**
   * Closes the channel, and wakes the selector. The JDK keeps the socket of a registered channel
   * open until the selector's next selection.
   */
  synchronized void close(SocketChannel channel) throws IOException {
    channel.close();
    if (selector != null) {
      selector.wakeup();
    }
  }

  private Void serve(Selector opened) throws IOException {
    try (opened) {
      do {
        List<SelectionKey> ready = new ArrayList<>();
        opened.select(ready::add);
        ready.forEach(SelectionKey::cancel);
        // Only a selection removes cancelled keys. Until then their channels cannot be watched
        // again.
        opened.selectNow(key -> {});
        ready.forEach(key -> ((Runnable) key.attachment()).run());
      } while (!stopIfIdle());
    } finally {
      forget(opened);
    }
    return null;
  }

  private synchronized boolean stopIfIdle() {
    if (selector.keys().stream().noneMatch(SelectionKey::isValid)) {
      selector = null;
    }
    return selector == null;
  }

  /**
   * Drops a selector whose worker has ended. If an error ended it, the requests that it watched
   * time out, and their retries get a new selector.
   */
  private synchronized void forget(Selector closed) {
    if (selector == closed) {
      selector = null;
    }
  }
}
