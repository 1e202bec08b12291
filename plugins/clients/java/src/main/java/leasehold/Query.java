package leasehold;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;

/**
 * A call that sends one request, with the transport's retries, and returns its answer: a read, or a
 * release by token. Unlike an acquire, it leaves nothing to clean up if it fails.
 */
final class Query<T> extends Call<T> {
  private final Service.Source<T> source;

  Query(Session session, Request<T> request, Caller caller, Executor delivery) {
    super(session, new CompletableFuture<>(), delivery);
    source = new Service.Fixed<>(request, caller);
  }

  static <T> T callBlocking(Session session, Request<T> request, Caller caller)
      throws InterruptedException {
    var query = new Query<>(session, request, caller, Runnable::run);
    return Futures.callBlocking(() -> session.submit(query), session.callMaxMs());
  }

  @Override
  void begin() {
    long deadlineMs = Moment.steadyMs() + session.timeoutMs;
    var call = session.service.call(source, deadlineMs, Service.ATTEMPT_MAX_MS);
    Futures.always(outcome, () -> call.cancel(false));
    Futures.step(outcome, call, answer -> outcome.complete(answer.value()));
  }
}
