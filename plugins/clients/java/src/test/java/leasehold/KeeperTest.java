package leasehold;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.OptionalInt;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** The test moves the clocks, and gives each answer. */
class KeeperTest {
  /** A lock is due after 3 s, may join from 2.1 s, and has half of its TTL left after 4.5 s. */
  private static final long TTL_MS = 9_000;

  private static final Operation.Outcome RENEWED = new Operation.Renewed(TTL_MS + Renewal.LEAD_MS);
  private static final Throwable SILENCE = new UnavailableException("silence");

  private record Pending(
      Request.Upkeep request,
      Moment sent,
      CompletableFuture<Service.Answer<List<Operation.Outcome>>> answer,
      Consumer<Throwable> onOverdue) {
    int size() {
      return request.operations().size();
    }
  }

  private volatile Moment now = new Moment(0, 1, 0);
  private final List<Pending> pending = new ArrayList<>();
  private final EventLoop loop = new EventLoop();
  private final Keeper keeper = new Keeper(loop, new ScriptedService(), new Leftovers(loop));
  private long grantsMade;

  @AfterEach
  void stop() {
    keeper.abandonAll();
  }

  @Test
  void aLockThatIsAlmostDueJoinsAndNoOtherLockIsTouched() throws Exception {
    keep(1);
    at(900);
    keep(1);
    at(901);
    Hold later = keep(1).get(0);
    Keeper.Plan plan = later.plan;
    assertEquals(List.of(), at(2_999));
    List<Pending> sent = at(3_000);
    assertEquals(List.of(2), sizes(sent));
    answer(sent.get(0), RENEWED);
    assertSame(plan, later.plan);
    assertEquals("/v1/renew-lock", at(3_901).get(0).request.path());
  }

  @Test
  void aReleasedLockLeavesTheHeapsAtOnce() throws Exception {
    Hold hold = keep(1).get(0);
    keeper.endWork(hold, Caller.NOBODY);
    assertNull(hold.plan);
    assertEquals(List.of(), at(3_000));
  }

  @ParameterizedTest
  @CsvSource({"1,0", "0,1"})
  void aSuspendOrAJumpBringsTheRenewalAndTheLossNearer(long boot, long wall) throws Exception {
    Hold hold = keep(1).get(0);
    assertEquals(List.of(1), sizes(at(new Moment(1, 1 + 3_000 * boot, 3_000 * wall))));
    at(new Moment(2, 1 + TTL_MS * boot, TTL_MS * wall));
    assertTrue(hold.lost.isDone());
  }

  @Test
  void theOpenRequestsAreBoundedAndTheLockThatEndsFirstGoesFirst() throws Exception {
    keep(Keeper.RENEWALS_OPEN_MAX);
    List<Pending> sent = at(3_000);
    assertEquals(Collections.nCopies(4, Keeper.BATCH_MAX), sizes(sent));
    Hold later = keep(TTL_MS, 5_000);
    Hold urgent = keep(TTL_MS, 4_000);
    assertEquals(List.of(), at(3_001));
    var next = answer(sent.get(0), RENEWED).get(0).request.operations();
    assertEquals(List.of(urgent.grant, later.grant), next.stream().map(it -> it.grant()).toList());
  }

  @Test
  void aRefusedBatchIsQuarteredUntilThePauseIsOver() throws Exception {
    Hold hold = keep(16).get(0);
    List<Pending> quarters = answer(at(3_000).get(0), new Operation.Refused());
    assertEquals(List.of(4, 4, 4, 4), sizes(quarters));
    assertEquals(Guard.State.HELD, keeper.state(hold));
    List<Pending> alone = answer(quarters.get(0), new Operation.Refused());
    assertEquals(List.of(1, 1, 1, 1), sizes(alone));
    for (Pending request : alone) {
      answer(request, RENEWED);
    }

    at(Service.PAUSE_MAX_MS - 1);
    for (int n = 0; n < 2; n++) {
      keep(TTL_MS * 10, TTL_MS * 10);
    }
    assertEquals(List.of(2), sizes(at(Service.PAUSE_MAX_MS + TTL_MS * 4)));
  }

  @ParameterizedTest
  @CsvSource({"'',4499,0", "'',4500,64", "no_leader,4500,0"})
  void withoutAnAnswerFromLeaseholdRetriesGoAloneAtHalfTheTtl(String code, long atMs, int alone)
      throws Exception {
    keep(70);
    Pending batch = at(3_000).get(0);
    onLoop(() -> batch.answer.completeExceptionally(new UnavailableException("down", code, null)));
    List<Integer> expected = new ArrayList<>(Collections.nCopies(alone, 1));
    expected.add(70 - alone);
    assertEquals(expected, sizes(at(atMs)));
  }

  @Test
  void aLockGoesAloneAlthoughNoOtherRequestIsFree() throws Exception {
    keep(1);
    Pending first = at(3_000).get(0);
    onLoop(() -> first.answer.completeExceptionally(SILENCE));
    for (int n = 0; n < 4; n++) {
      keep(TTL_MS * 10, TTL_MS * 5);
      assertEquals(List.of(1), sizes(at(3_000)));
    }
    assertEquals(List.of(), at(4_000));
    assertEquals(first.request, at(4_500).get(0).request);
  }

  @Test
  void overdueRequestsAreBoundedAndEndWithTheLock() throws Exception {
    keep(900_000, 600_000);
    List<Pending> sent = new ArrayList<>(at(1));
    for (int n = 1; n <= Keeper.OVERDUE_MAX + 1; n++) {
      Pending last = sent.get(n - 1);
      loop.execute(() -> last.onOverdue.accept(SILENCE));
      onLoop(() -> null);
      sent.addAll(at(n * 1_000L));
    }
    assertTrue(sent.get(0).answer.isCancelled());
    assertFalse(sent.get(1).answer.isDone());

    keeper.abandonAll();
    assertTrue(onLoop(sent.get(1).answer::isCancelled));
  }

  private List<Hold> keep(int count) throws Exception {
    List<Hold> holds = new ArrayList<>();
    for (int n = 0; n < count; n++) {
      holds.add(keep(TTL_MS, TTL_MS));
    }
    return holds;
  }

  private Hold keep(long ttlMs, long validForMs) throws Exception {
    long token = ++grantsMade;
    long withLeadMs = validForMs + Renewal.LEAD_MS;
    var grant =
        new Grant("n" + token, "me", Mode.EXCLUSIVE, token, ttlMs, withLeadMs, OptionalInt.empty());
    var granted = new Service.Answer<>(grant, now);
    return onLoop(() -> keeper.keep(granted, Millis.FOR_EVER, false).orElseThrow());
  }

  /** A boot clock of zero would mean that there is none. */
  private List<Pending> at(long ms) throws Exception {
    return at(new Moment(ms, ms + 1, ms));
  }

  /** Wakes the keeper at that moment, and returns the requests that have left since the last. */
  private List<Pending> at(Moment moment) throws Exception {
    Method wake = Keeper.class.getDeclaredMethod("wake");
    wake.setAccessible(true);
    return onLoop(
        () -> {
          now = moment;
          wake.invoke(keeper);
          List<Pending> sent = List.copyOf(pending);
          pending.clear();
          return sent;
        });
  }

  private List<Pending> answer(Pending request, Operation.Outcome outcome) throws Exception {
    var outcomes = Collections.nCopies(request.size(), outcome);
    onLoop(() -> request.answer.complete(new Service.Answer<>(outcomes, request.sent)));
    return at(now);
  }

  private <T> T onLoop(Callable<T> work) throws Exception {
    FutureTask<T> task = new FutureTask<>(work);
    loop.execute(task);
    return task.get();
  }

  private static List<Integer> sizes(List<Pending> requests) {
    return requests.stream().map(Pending::size).toList();
  }

  private final class ScriptedService implements Service {
    @Override
    @SuppressWarnings("unchecked") // No test gets as far as the repeat of a release.
    public <T> CompletableFuture<Answer<T>> attempt(
        Request<T> request, long timeoutMs, long limitMs, Consumer<Throwable> onOverdue) {
      var sent = new Pending((Request.Upkeep) request, now, new CompletableFuture<>(), onOverdue);
      pending.add(sent);
      return (CompletableFuture<Answer<T>>) (Object) sent.answer;
    }

    @Override
    public <T> CompletableFuture<Answer<T>> call(Source<T> source, long untilMs, long timeoutMs) {
      return new CompletableFuture<>();
    }

    @Override
    public Moment now() {
      return now;
    }
  }
}
