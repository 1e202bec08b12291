package leasehold;

import java.util.Optional;
import java.util.concurrent.Executor;

/** One call that asks who leads. */
final class LeaderQuery extends Call<Optional<Leader>> {
  private final Service.Source<Optional<Leader>> source;

  LeaderQuery(Session session, String resource, Executor delivery) {
    super(session, delivery);
    source = new Service.Fixed<>(new Request.ReadLeader(Names.checked(resource)), session.caller());
  }

  @Override
  void begin() {
    long deadlineMs = Moment.steadyMs() + session.timeoutMs();
    var call = session.service().call(source, deadlineMs, Service.PATIENCE_MAX_MS);
    Futures.always(outcome, () -> call.cancel(false));
    Futures.step(outcome, call, answer -> outcome.complete(answer.value()));
  }

  @Override
  void discard(Optional<Leader> leader) {
    finished.complete(true);
  }

  @Override
  void fail(Throwable error) {
    tellCaller(error);
    finished.complete(true);
  }
}
