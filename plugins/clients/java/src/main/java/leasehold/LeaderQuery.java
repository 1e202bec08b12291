package leasehold;


import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Supplier;

/** One call that asks who leads. */
final class LeaderQuery implements Session.Call<Optional<Leader>> {
  private final Session session;
  private final Request.ReadLeader request;
  private final Executor delivery;
  private final CompletableFuture<Optional<Leader>> result = new CompletableFuture<>();
  private final CompletableFuture<Boolean> finished = new CompletableFuture<>();

  /** Only the loop completes it. */
  private final CompletableFuture<Optional<Leader>> outcome = new CompletableFuture<>();

  /** The caller's future is completed through {@code delivery}. */
  LeaderQuery(Session session, String resource, Executor delivery) {
    this.session = session;
    this.delivery = delivery;
    request = new Request.ReadLeader(Names.checked(resource));
  }

  @Override
  public CompletableFuture<Optional<Leader>> result() {
    return result;
  }

  @Override
  public CompletableFuture<Boolean> finished() {
    return finished;
  }

  @Override
  public void start() {
    Futures.step(
        result,
        outcome,
        leader -> delivery.execute(() -> result.complete(leader)),
        error -> delivery.execute(() -> result.completeExceptionally(error)));
    Futures.always(outcome, () -> finished.complete(true));
    Futures.always(result, () -> abort(CancellationException::new));
    Futures.within(outcome, this::ask);
  }

  @Override
  public void abort(Supplier<RuntimeException> why) {
    if (!outcome.isDone()) {
      session.loop().execute(() -> outcome.completeExceptionally(why.get()));
    }
  }

  private void ask() {
    long deadlineMs = Moment.steadyMs() + session.timeoutMs();
    var call = session.service().call(() -> request, deadlineMs, Service.PATIENCE_MAX_MS);
    Futures.always(outcome, () -> call.cancel(false));
    Futures.step(outcome, call, answer -> outcome.complete(answer.value()));
  }
}
