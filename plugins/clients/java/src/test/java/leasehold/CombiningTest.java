package leasehold;

import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.reflect.Field;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import leasehold.ScriptedServer.Call;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.ThrowingConsumer;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class CombiningTest extends WithServer {
  private static final long NEVER_MS = 3_600_000;

  /** Even the first call is queued, and a request stays young until it is answered. */
  private static final Combiner.Limits ENDLESS = new Combiner.Limits(1, NEVER_MS, 64);

  private static final String ACQUIRE = "/v1/acquire-lock";
  private static final String RELEASE = "/v1/release-lock";
  private static final Map<String, ?> RELEASED =
      Map.of("status", 200, "released", Map.of("released", true));
  private static final Map<String, ?> ALONE = Map.of("status", 307);

  private final List<Client> clients = new ArrayList<>();
  private final Map<String, CompletableFuture<Guard>> asked = new HashMap<>();
  private Map<String, String> callHeaders = Map.of();
  private CompletableFuture<?> closing;
  private Client locks;
  private Session session;
  private EventLoop loop;

  @BeforeEach
  void start() throws Exception {
    start(ENDLESS, server.url());
  }

  @AfterEach
  void stopClients() {
    clients.forEach(it -> it.close(Duration.ZERO));
  }

  @Test
  void callsWithCompanyAreCombinedUnlessThatIsTurnedOff() throws Exception {
    use(Client.builder().servers(server.url()));
    askTogether("a", "b", "c");
    assertEquals(Set.of("a", "[b, c]"), nextCalls(2).keySet());

    use(Client.builder().servers(server.url()).combine(false));
    askTogether("a", "b", "c");
    expectAlone("a", "b", "c");
  }

  @Test
  void aBatchLeavesTheIdleConnectionOfARenewalAlone() throws Exception {
    ask("held");
    server.next().grantAndExpectRenewal();
    Call renewal = server.next();
    renewal.confirmRenewal();
    // This read gets the renewal's connection once that is idle, or else leaves one of its own.
    var leader = locks.leaderAsync("held");
    Call read = server.next();
    read.answer(200, Map.of("resource", "held", "holders", List.of()));
    leader.get();

    askTogether("a", "b");
    Call batch = expectBatch("a", "b");
    assertNotSame(renewal.socket(), batch.socket());
    assertNotSame(read.socket(), batch.socket());
  }

  @Test
  void aCombinedAcquireKeepsItsHoldTarget() throws Exception {
    together(
        () -> List.of(locks.lock("a").holdTarget(ofSeconds(3)).acquireAsync(), ask("plain")));
    List<Json> operations = expectBatch("a", "plain").body().list("operations");
    assertEquals(3_000, operations.get(0).number("hold_target_ms"));
    assertEquals(Json.EMPTY, operations.get(1).get("hold_target_ms"));
  }

  @Test
  void theAcquireOfAJobGoesAlone() throws Exception {
    fillRoom();
    onThread(() -> locks.lock("job").period("today").runIfFree(ofMinutes(1), _ -> {}));
    assertEquals("today", expectAlone("job").get("job").body().get("job").text("period"));
  }

  @ParameterizedTest
  @CsvSource({"false,succeeded", "true,failed"})
  void theCombinedReleaseOfAJobKeepsItsOutcome(boolean fails, String outcome) throws Exception {
    var work = new CompletableFuture<Void>();
    onThread(
        () ->
            locks
                .lock("job")
                .runIfFree(
                    ofMinutes(1),
                    guard -> {
                      work.join();
                      if (fails) {
                        guard.fail();
                      }
                    }));
    server.next().grant();
    List<Call> young = fillRoom();
    ask("a");
    work.complete(null);
    awaitQueued(2);
    young.get(0).grant();
    Json release = expectBatch("job", "a").body().list("operations").get(0);
    assertEquals(outcome, release.text("outcome"));
  }

  @Test
  void theReleaseOfFailedWorkGoesAloneWithItsOutcome() throws Exception {
    Guard guard = hold("a");
    fillRoom();
    guard.fail();
    guard.closeAsync();
    Call release = server.next();
    assertEquals(RELEASE, release.path());
    assertEquals("failed", release.headers().get("Work-Outcome"));
  }

  @Test
  void aBatchHasReleasesFirstAndGivesEachCallItsOwnAnswer() throws Exception {
    Guard guard = hold("r");
    var closed =
        together(
            () -> {
              ask("a");
              asked.put("b", locks.lock("b").waitUpTo(ofHours(1)).acquireAsync());
              return guard.closeAsync();
            });
    Call batch = expectBatch("r", "a", "b");
    List<Json> operations = batch.body().list("operations");
    assertEquals("release", operations.get(0).text("op"));
    assertEquals("acquire", operations.get(2).text("op"));
    assertEquals(25_000, operations.get(2).number("wait_ms"));
    assertEquals(25_250, operations.get(2).number("timeout_ms"));
    assertEquals("5000", batch.headers().get("Leasehold-Timeout-Ms"));

    answer(batch, RELEASED, problem(403, "forbidden"), grant("b"));
    closed.get();
    failure(DeniedException.class, asked.get("a"));
    assertEquals("b", asked.get("b").get().resource());
  }

  @Test
  void callsQueueWhileTwoRequestsAreYoung() throws Exception {
    List<Call> young = fillRoom();
    ask("a");
    assertNoRequest();
    ask("b");
    young.get(0).grant();
    expectBatch("a", "b");
  }

  @Test
  void aStuckRequestHoldsCallsBackOnlyForTheLinger() throws Exception {
    start(new Combiner.Limits(1, Combiner.DEFAULT_LIMITS.lingerMs(), 64), server.url());
    fillRoom();
    ask("a");
    expectAlone("a");
  }

  @ParameterizedTest
  @CsvSource({"4,4", "41,20 21", "130,65 65", "300,128 128", "400,128 128 128"})
  void aBatchTakesHalfOfTheCallsAndAFullQueueLeavesAtOnce(int count, String sizes)
      throws Exception {
    askTogether(IntStream.range(0, count).mapToObj(n -> "n" + n).toArray(String[]::new));
    List<Integer> expected = Stream.of(sizes.split(" ")).map(Integer::valueOf).toList();
    var batches = nextCalls(expected.size()).values().stream();
    assertEquals(expected, batches.map(batch -> namesIn(batch).size()).sorted().toList());
    assertNoRequest();
  }

  @Test
  void whileAllConnectionsAreTakenOnlyReleasesLeave() throws Exception {
    start(new Combiner.Limits(1, 0, 1), server.url());
    Guard guard = hold("r");
    askTogether("a", "b");
    Call batch = expectBatch("a", "b");
    askTogether("c", "d");
    guard.closeAsync();
    server.next().confirmRelease();
    assertNoRequest();
    answer(batch, grant("a"), grant("b"));
    expectBatch("c", "d");
  }

  @Test
  void onlyPlainCallsJoinTheQueue() throws Exception {
    Guard outer = hold("outer");
    fillRoom();
    locks.lock("permit").permits(2).acquireAsync();
    expectAlone("permit");
    locks.lock("inner").holding(outer).acquireAsync();
    expectAlone("inner");
    locks.lock("large").metadata(Map.of("note", "é".repeat(800))).acquireAsync();
    expectAlone("large");
    onThread(() -> locks.release("by token", 7));
    assertEquals(RELEASE, server.next().path());

    callHeaders = Map.of("traceparent", "mine");
    ask("traced");
    assertEquals("mine", server.next().headers().get("traceparent"));
  }

  @Test
  void aRetryAndARepeatedAcquireGoAlone() throws Exception {
    askTogether("a", "b");
    answer(expectBatch("a", "b"), ALONE, grant("b"));
    Call first = server.next();
    fillRoom();
    first.refuse(503, "no_leader");
    expectAlone("a").get("a").refuse(409, "grant_ended");
    expectAlone("a");
  }

  @Test
  void aSecondCallForALockSendsTheQueuedFirstOneOff() throws Exception {
    fillRoom();
    ask("a");
    ask("a");
    assertEquals(ACQUIRE, server.next().path());
    assertEquals(ACQUIRE, server.next().path());
  }

  @Test
  void aTryWaitsForTheReleaseOfItsLock() throws Exception {
    Guard guard = hold("a");
    fillRoom();
    guard.closeAsync();
    ask("a");
    Call release = server.next();
    assertNoRequest();
    release.confirmRelease();
    expectAlone("a");
  }

  @Test
  void aCallThatMustContinueAloneKeepsItsIdAndNeedsNoCleanUp() throws Exception {
    askTogether("a", "b");
    Call batch = expectBatch("a", "b");
    answer(batch, ALONE, problem(403, "forbidden"));
    Call alone = expectAlone("a").get("a");
    assertEquals(requestIdIn(batch), alone.body().text("request_id"));
    alone.refuse(409, "held");
    failure(NotAcquiredException.class, asked.get("a"));
    assertNothingIsLeft();
  }

  @Test
  void aLockThatWasFoundHeldStaysOutOfTheQueue() throws Exception {
    askTogether("a", "b");
    answer(expectBatch("a", "b"), Map.of("status", 307, "held", true), problem(409, "held"));
    expectAlone("a").get("a").grant();
    Guard guard = asked.get("a").get();
    fillRoom();
    ask("b");
    expectAlone("b");
    guard.closeAsync();
    server.next().confirmRelease();
  }

  @Test
  void theMarkOfAHeldLockExpires() throws Exception {
    ((Transport) session.service).heldForMs = 0;
    askTogether("a", "b");
    answer(expectBatch("a", "b"), problem(409, "held"), problem(409, "held"));
    failure(NotAcquiredException.class, asked.get("b"));
    askTogether("a", "b");
    expectBatch("a", "b");
  }

  @ParameterizedTest
  @CsvSource({"400,invalid", "403,forbidden", "200,", "302,", "401,", "404,", "413,", "501,"})
  void afterARefusedBatchAllCallsGoAloneAndStayInDoubt(int status, String code) throws Exception {
    askTogether("a", "b");
    fail(expectBatch("a", "b"), status, code);
    Map<String, Call> alone = expectAlone("a", "b");
    alone.get("a").grant();
    asked.get("a").get();
    alone.get("b").refuse(409, "held");
    server.next().confirmWithdrawal();

    askTogether("c", "d", "e");
    expectAlone("c", "d", "e");
  }

  @Test
  void aRefusalSendsTheQueuedCallsOff() throws Exception {
    askTogether("a", "b");
    Call refused = expectBatch("a", "b");
    askTogether("x", "y");
    expectBatch("x", "y");
    askTogether("c", "d");
    assertNoRequest();
    refused.refuse(400, "invalid");
    expectAlone("a", "b", "c", "d");
  }

  @ParameterizedTest
  @CsvSource({"503,no_leader", "502,", "408,", "429,"})
  void afterAFailedBatchEachCallRetriesAlone(int status, String code) throws Exception {
    prove();
    Call batch = batchOfReleaseAndAcquire(locks.lock("r"));
    fail(batch, status, code);
    Map<String, Call> alone = nextCalls(2);
    alone.get("r").confirmRelease();
    String requestId = batch.body().list("operations").get(1).text("request_id");
    assertEquals(requestId, alone.get("a").body().text("request_id"));

    askTogether("c", "d");
    expectBatch("c", "d");
  }

  @ParameterizedTest
  @ValueSource(strings = {"gateway", "node", "reset"})
  void untilABatchHasSucceededEachFailureDoublesThePause(String cause) throws Throwable {
    ThrowingConsumer<Call> failure =
        switch (cause) {
          case "gateway" -> batch -> fail(batch, 500, null);
          case "node" -> batch -> fail(batch, 503, "overloaded");
          default -> batch -> batch.socket().close();
        };
    for (long seconds : List.of(5, 10, 20, 40, 80, 160, 320, 600)) {
      expectPauseAfter(failure, seconds * 1_000);
    }
  }

  @Test
  void afterABatchHasSucceededOnlyARefusalPauses() throws Throwable {
    expectPauseAfter(batch -> fail(batch, 502, null), 5_000);
    prove();
    expectPauseAfter(batch -> fail(batch, 400, "invalid"), Service.PAUSE_MAX_MS);
    askTogether("a", "b");
    fail(expectBatch("a", "b"), 502, null);
    expectAlone("a", "b");
    askTogether("c", "d");
    expectBatch("c", "d");
  }

  @Test
  void aBatchThatFailsDuringAPauseDoesNotLengthenIt() throws Throwable {
    askTogether("x", "y");
    Call other = expectBatch("x", "y");
    expectPauseAfter(
        batch -> {
          fail(other, 502, null);
          expectAlone("x", "y");
          fail(batch, 502, null);
        },
        5_000);
  }

  @Test
  void aShedBatchFailsItsAcquireButNotItsRelease() throws Exception {
    batchOfReleaseAndAcquire(locks.lock("r")).refuse(429, "shed");
    assertEquals("shed", failure(NotAcquiredException.class, asked.get("a")).code());
    expectReleaseWhileItsCallerWaits();
  }

  @Test
  void aRefusedCredentialGivesEachCallerAnExceptionOfItsOwn() throws Exception {
    askTogether("a", "b");
    expectBatch("a", "b").refuse(401, "unauthenticated");
    assertNotSame(
        failure(DeniedException.class, asked.get("a")),
        failure(DeniedException.class, asked.get("b")));
  }

  @Test
  void aFailureWithinABatchTurnsToTheNextServer() throws Exception {
    try (ScriptedServer other = new ScriptedServer()) {
      start(ENDLESS, server.url(), other.url());
      askTogether("a", "b");
      answer(expectBatch("a", "b"), problem(503, "outcome_unknown"), grant("b"));
      asked.get("b").get();
      other.next().grant();
      asked.get("a").get();
      assertFalse(server.hasCall());
    }
  }

  @Test
  void anAnswerForAnotherLockIsNotAccepted() throws Exception {
    askTogether("a", "b");
    answer(expectBatch("a", "b"), grant("b"), Map.of("status", 200));
    expectAlone("a", "b");
  }

  @Test
  void aBatchIsNotSentAgainAfterAStaleConnection() throws Exception {
    prove();
    askTogether("a", "b");
    expectBatch("a", "b").socket().close();
    expectAlone("a", "b");
  }

  @Test
  void aBatchThatFindsNoServerNeedsNoCleanUp() throws Exception {
    // The server never answers the handshake, so nothing is sent.
    Client.Builder builder = Client.builder().servers("https://127.0.0.1:" + server.port());
    use(builder.timeout(ofSeconds(1)));
    askTogether("a", "b", "c");
    asked.values().forEach(call -> failure(UnavailableException.class, call));
    assertTrue(locks.close(ofSeconds(30)));
  }

  @Test
  void aReleaseDoesNotWaitOutAStuckBatch() throws Exception {
    batchOfReleaseAndAcquire(locks.lock("r").ttl(ofSeconds(4)));
    expectReleaseWhileItsCallerWaits();
  }

  @Test
  void validityCountsFromWhenTheBatchWasSent() throws Exception {
    askTogether("a", "b");
    Call batch = expectBatch("a", "b");
    // The grant's validity has passed by the time that this timer fires.
    var later = new CompletableFuture<Void>();
    loop.execute(() -> loop.schedule(200, () -> later.complete(null)));
    later.get();
    answer(batch, grant("a", 150), grant("b"));
    expectAlone("a");
  }

  @Test
  void aCallThatIsCancelledInTheQueueSendsNothing() throws Exception {
    List<Call> young = fillRoom();
    ask("a");
    ask("b");
    assertNoRequest();
    asked.get("a").cancel(false);
    young.get(0).grant();
    expectAlone("b");
    assertNoRequest();
  }

  @ParameterizedTest
  @ValueSource(strings = {"grant", "alone", "refusal", "failure"})
  void aCallThatIsCancelledInABatchIsWithdrawnAgainAfterIt(String end) throws Exception {
    askTogether("a", "b");
    Call batch = expectBatch("a", "b");
    asked.get("a").cancel(false);
    asked.get("b").cancel(false);
    server.next().confirmWithdrawal();
    server.next().confirmWithdrawal();
    assertNoRequest();
    var closed = onThread(() -> locks.close(ofMinutes(1)));

    switch (end) {
      case "grant" -> answer(batch, grant("a"), grant("b"));
      case "alone" -> answer(batch, ALONE, ALONE);
      case "refusal" -> batch.refuse(400, "invalid");
      default -> batch.refuse(503, "no_leader");
    }
    server.next().confirmWithdrawal();
    Call last = server.next();
    assertFalse(closed.isDone());
    last.confirmWithdrawal();
    assertTrue(closed.get());
    assertFalse(server.hasCall());
  }

  @Test
  void aCancellationLeavesTheOtherCallsOfTheBatchAlone() throws Exception {
    askTogether("a", "b");
    Call batch = expectBatch("a", "b");
    asked.get("a").cancel(false);
    server.next().confirmWithdrawal();
    answer(batch, grant("a"), grant("b"));
    assertEquals("b", asked.get("b").get().resource());
  }

  private void start(Combiner.Limits limits, String... urls) throws Exception {
    Client.Builder builder = Client.builder().servers(urls);
    builder.combining = limits;
    use(builder);
  }

  private void use(Client.Builder builder) throws ReflectiveOperationException {
    locks = builder.clientId("me").callHeaders(() -> callHeaders).build();
    clients.add(locks);
    session = (Session) field(Client.class, "session").get(locks);
    loop = session.loop;
    ((Transport) session.service).heldForMs = NEVER_MS;
  }

  /**
   * Holds the event loop meanwhile, so that it finds all the calls at once. The calls wait until the
   * loop is held, because a task that is still running could put a flush between them.
   */
  private <T> T together(Supplier<T> calls) {
    Semaphore held = new Semaphore(0);
    Semaphore gate = new Semaphore(0);
    loop.execute(
        () -> {
          held.release();
          gate.acquireUninterruptibly();
        });
    held.acquireUninterruptibly();
    try {
      return calls.get();
    } finally {
      gate.release();
    }
  }

  private CompletableFuture<Guard> ask(String name) {
    asked.put(name, locks.lock(name).acquireAsync());
    return asked.get(name);
  }

  private void askTogether(String... names) {
    together(() -> Stream.of(names).map(this::ask).toList());
  }

  private Guard hold(String name) throws Exception {
    ask(name);
    expectAlone(name).get(name).grant();
    return asked.get(name).get();
  }

  /** Lets a batch succeed, so that a later failure starts no pause. */
  private void prove() throws Exception {
    askTogether("p", "q");
    answer(expectBatch("p", "q"), grant("p"), grant("q"));
    asked.get("q").get();
  }

  /** Ends a batch in that way, checks the pause that follows, and ends it. */
  private void expectPauseAfter(ThrowingConsumer<Call> end, long pauseMs) throws Throwable {
    long beforeMs = Moment.steadyMs();
    askTogether("a", "b");
    end.accept(expectBatch("a", "b"));
    for (Call alone : expectAlone("a", "b").values()) {
      alone.grant();
    }
    asked.get("a").get();
    asked.get("b").get();

    Object combiner = field(Transport.class, "combiner").get(session.service);
    Field pausedUntilMs = field(Combiner.class, "pausedUntilMs");
    long untilMs = pausedUntilMs.getLong(combiner);
    assertTrue(beforeMs + pauseMs <= untilMs && untilMs <= Moment.steadyMs() + pauseMs);
    pausedUntilMs.setLong(combiner, untilMs - pauseMs);
  }

  /** Another thread makes the call, and nothing but the queue shows that it has arrived. */
  private void awaitQueued(int count) throws Exception {
    Object combiner = field(Transport.class, "combiner").get(session.service);
    Set<?> queue = (Set<?>) field(Combiner.class, "queue").get(combiner);
    while (CompletableFuture.supplyAsync(queue::size, loop).get() < count) {
      assertNoRequest();
    }
  }

  private static Field field(Class<?> owner, String name) throws NoSuchFieldException {
    Field field = owner.getDeclaredField(name);
    field.setAccessible(true);
    return field;
  }

  /** Sends two requests that stay open for longer than a test waits for another one. */
  private List<Call> fillRoom() throws InterruptedException {
    List<Call> calls = new ArrayList<>();
    for (String name : List.of("x", "y")) {
      locks.lock(name).waitUpTo(ofHours(1)).acquireAsync();
      calls.add(expectAlone(name).get(name));
    }
    return calls;
  }

  private Call batchOfReleaseAndAcquire(LockRequest released) throws Exception {
    var acquired = released.acquireAsync();
    server.next().grant();
    Guard guard = acquired.get();
    closing = together(() -> List.of(ask("a"), guard.closeAsync())).get(1);
    return expectBatch("r", "a");
  }

  /** A repeat in the background would come only after the caller has been told of a failure. */
  private void expectReleaseWhileItsCallerWaits() throws Exception {
    Call release = server.next();
    assertFalse(closing.isDone());
    release.confirmRelease();
    closing.get();
  }

  /** Reads are never queued, so a request that was due would have arrived before the second. */
  private void assertNoRequest() throws Exception {
    for (int round = 0; round < 2; round++) {
      var leader = locks.leaderAsync("probe");
      Call read = server.next();
      assertEquals("/v1/lock?resource=probe", read.path());
      read.answer(200, Map.of("resource", "probe", "holders", List.of()));
      leader.get();
    }
  }

  private void assertNothingIsLeft() {
    assertTrue(locks.close(ofSeconds(30)));
    assertFalse(server.hasCall());
  }

  /** The key of a request is its lock, or the list of its locks. */
  private Map<String, Call> nextCalls(int count) throws InterruptedException {
    Map<String, Call> calls = new HashMap<>();
    for (int n = 0; n < count; n++) {
      Call call = server.next();
      boolean isBatch = call.body().is("independent");
      calls.put(isBatch ? namesIn(call).toString() : call.body().text("resource"), call);
    }
    return calls;
  }

  private Map<String, Call> expectAlone(String... names) throws InterruptedException {
    Map<String, Call> calls = new HashMap<>();
    for (int n = 0; n < names.length; n++) {
      Call call = server.next();
      assertEquals(ACQUIRE, call.path());
      calls.put(call.body().text("resource"), call);
    }
    assertEquals(Set.of(names), calls.keySet());
    return calls;
  }

  private Call expectBatch(String... names) throws InterruptedException {
    Call call = server.next();
    assertEquals("/v1/batch", call.path());
    assertTrue(call.body().is("independent"));
    assertEquals(List.of(names), namesIn(call));
    return call;
  }

  private static List<String> namesIn(Call batch) {
    return batch.body().list("operations").stream().map(it -> it.text("resource")).toList();
  }

  private static String requestIdIn(Call batch) {
    return batch.body().list("operations").get(0).text("request_id");
  }

  private static void answer(Call batch, Object... results) throws IOException {
    batch.answer(200, Map.of("results", List.of(results)));
  }

  /** Without a code, the answer is a gateway's. */
  private static void fail(Call call, int status, String code) throws IOException {
    if (code == null) {
      call.answer(status, Map.of());
    } else {
      call.refuse(status, code);
    }
  }

  private static Map<String, ?> grant(String name) {
    return grant(name, NEVER_MS);
  }

  private static Map<String, ?> grant(String name, long validForMs) {
    Map<String, Object> grant = new HashMap<>();
    grant.putAll(Map.of("resource", name, "client_id", "me", "mode", "exclusive"));
    grant.putAll(Map.of("token", 7, "ttl_ms", NEVER_MS, "valid_for_ms", validForMs));
    return Map.of("status", 200, "grant", grant);
  }

  private static Map<String, ?> problem(int status, String code) {
    var problem = Map.of("type", "urn:leasehold:problem:" + code, "code", code, "detail", code);
    return Map.of("status", status, "problem", problem);
  }
}
