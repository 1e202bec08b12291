package leasehold;

import java.io.IOException;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.util.ArrayList;
import java.util.List;

/**
 * Watches the sockets of every {@link SocketTransfer} on one worker, so a waiter takes no thread.
 */
final class SilentSockets {
  private final Workers workers;

  /** It is null while there is nothing to watch. */
  private Selector selector;

  SilentSockets(Workers workers) {
    this.workers = workers;
  }

  /** Calls back once when the socket can be read. */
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

  /** A socket that is watched stays open until the selector has noticed. */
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
        // Only a selection removes cancelled keys, which lets their sockets be watched again.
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

  /** After a fault the watched requests time out, and their retries get a new selector. */
  private synchronized void forget(Selector closed) {
    if (selector == closed) {
      selector = null;
    }
  }
}
