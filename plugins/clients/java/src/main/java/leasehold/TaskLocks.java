package leasehold;

import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;

/**
 * The locks whose tasks are on the stack of the current thread. A guard from {@code acquire} is not
 * among them, because it may have been handed to another thread.
 */
final class TaskLocks {
  interface Ending extends AutoCloseable {
    @Override
    void close();
  }

  private final ThreadLocal<List<Guard>> enclosing = new ThreadLocal<>();

  List<Guard> enclosing() {
    return Objects.requireNonNullElse(enclosing.get(), List.of());
  }

  /** Runs the task, and closes the guard. */
  <E extends Exception> void run(Guard guard, LockRequest.Task<E> task) throws E {
    Ending ending = guard::endTask;
    try (ending) {
      Ending block = enter(List.of(guard));
      try (block) {
        task.run(guard);
      }
    }
  }

  /** Counts the guards among the enclosing ones until the result is closed. */
  Ending enter(List<Guard> guards) {
    List<Guard> outer = enclosing.get();
    enclosing.set(Stream.concat(guards.stream(), enclosing().stream()).toList());
    return () -> enclosing.set(outer);
  }
}
