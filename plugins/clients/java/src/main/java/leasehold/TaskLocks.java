package leasehold;

import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;

/**
 * Tracks, for each thread, the locks under which that thread is running a task, such as the task of
 * {@link LockRequest#run}. A blocking acquire inside the task names these locks to the service, so
 * that a wait which would deadlock fails at once.
 *
 * <p>A guard from {@code acquire} is not tracked, because the application may have handed it to
 * another thread.
 */
final class TaskLocks {
  /** An action for the end of a try-with-resources block that throws no checked exception. */
  interface Ending extends AutoCloseable {
    @Override
    void close();
  }

  interface Work<E extends Exception> {
    void run() throws E;
  }

  private final ThreadLocal<List<Guard>> enclosing = new ThreadLocal<>();

  /** The guards of all tasks on this thread's stack, the innermost first. */
  List<Guard> enclosing() {
    return Objects.requireNonNullElse(enclosing.get(), List.of());
  }

  /**
   * Runs the work under the guards. It has failed if it throws, or returns with its thread
   * interrupted, which is how Java code passes on a cancellation that it cannot throw. Neither
   * counts after a loss, which has probably caused it.
   */
  <E extends Exception> void run(List<Guard> guards, Work<E> work) throws E {
    boolean isDone = false;
    Ending block = enter(guards);
    try (block) {
      work.run();
      isDone = !Thread.currentThread().isInterrupted();
    } finally {
      if (!isDone && guards.stream().noneMatch(Guard::wasLost)) {
        guards.forEach(Guard::fail);
      }
    }
  }

  /** Adds the guards to this thread's {@link #enclosing()} guards, until the result is closed. */
  Ending enter(List<Guard> guards) {
    List<Guard> outer = enclosing.get();
    enclosing.set(Stream.concat(guards.stream(), enclosing().stream()).toList());
    return () -> enclosing.set(outer);
  }
}
