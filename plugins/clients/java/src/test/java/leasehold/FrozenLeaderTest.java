package leasehold;

import static java.time.Duration.ofHours;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.Socket;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import leasehold.ScriptedServer.Call;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** After a time-out the client would go to the second server, so the third tells of the leader. */
class FrozenLeaderTest extends WithServer {
  private static final String AGE = "Leasehold-Leader-Age-Ms: ";

  private ScriptedServer second;
  private ScriptedServer third;
  private Client locks;
  private Servers servers;

  @BeforeEach
  void start() throws Exception {
    second = new ScriptedServer();
    third = new ScriptedServer();
    locks = Client.builder().servers(server.url(), second.url(), third.url()).build();
    var session = Client.class.getDeclaredField("session");
    session.setAccessible(true);
    servers = ((Transport) ((Session) session.get(locks)).service).servers;
    servers.probeMs = 3_600_000;
  }

  @AfterEach
  void stopOthers() throws IOException {
    locks.close(Duration.ZERO);
    second.close();
    third.close();
  }

  @ParameterizedTest
  @ValueSource(ints = {0, 1})
  void aCallGoesOnAtTheServerThatTellsOfANewLeader(int waitHours) throws Exception {
    var guard = acquire(waitHours);
    Call first = server.next();
    // The election takes longer than the first question.
    third.nextProbe().answer(200, Map.of(), AGE + 3_600_000);
    third.nextProbe().answer(200, Map.of(), AGE + 0);
    Call repeat = third.next();
    assertEquals(first.body().text("request_id"), repeat.body().text("request_id"));
    repeat.grant();
    guard.get();
    assertFalse(second.hasCall());
    assertEquals(1, second.takeProbes(), "a silent server has only one open question");
  }

  @Test
  void aRenewalFollowsTheNewLeader() throws Exception {
    var guard = acquire(0);
    server.next().grantAndExpectRenewal();
    guard.get();
    Call stuck = server.next();
    assertEquals("/v1/renew-lock", stuck.path());
    third.nextProbe().answer(200, Map.of(), AGE + 0);
    assertTimeoutPreemptively(Duration.ofSeconds(5), () -> server.awaitHangUp(stuck));
    third.next().confirmRenewal();
    assertFalse(second.hasCall());
  }

  @ParameterizedTest
  @ValueSource(strings = {AGE + 5_000, AGE + "-1", "Another-Header: 0"})
  void withoutANewLeaderNoCallIsSentTwice(String header) throws Exception {
    var guard = acquire(1);
    Call slow = server.next();
    second.nextProbe().answer(200, Map.of(), header);
    second.nextProbe();
    slow.grant();
    guard.get();
    assertNoFurtherCall();
  }

  @Test
  void theTimeOutOfAProbeEndsNoAttemptWithoutAWait() throws Exception {
    servers.probeMs = 200;
    var guard = acquire(0);
    Call slow = server.next();
    server.nextProbe();
    server.nextProbe();
    slow.grant();
    guard.get();
    assertNoFurtherCall();
  }

  @Test
  void aServerThatHasAnsweredSinceTheQuestionIsNotLeft() throws Exception {
    servers.quietAfterMs = 1_000;
    var guard = acquire(1);
    Call wait = server.next();
    Call question = second.nextProbe();
    var other = locks.lock("b").acquireAsync();
    server.next().grant();
    other.get();
    question.answer(200, Map.of(), AGE + 0);
    Thread.sleep(100);
    assertNoFurtherCall();
    wait.grant();
    guard.get();
  }

  @Test
  void aProbeThatHasTimedOutIsRepeatedAtOnce() throws Exception {
    servers.quietAfterMs = 1_000;
    servers.probeMs = 100;
    var guard = acquire(0);
    server.next().grantAndExpectRenewal();
    guard.get();
    server.nextProbe();
    long beganMs = Moment.steadyMs();
    for (int probe = 0; probe < 3; probe++) {
      server.nextProbe();
    }
    assertTrue(Moment.steadyMs() - beganMs < 2 * servers.quietAfterMs);
  }

  @Test
  void aProbeOnAStaleConnectionDropsTheIdleOnes() throws Exception {
    var first = locks.leaderAsync("a");
    Call one = server.next();
    var other = locks.leaderAsync("a");
    Call two = server.next();
    acquire(1);
    server.next();
    for (Call read : List.of(one, two)) {
      read.answer(200, Map.of("resource", "a", "holders", List.of()));
    }
    CompletableFuture.allOf(first, other).get();
    Set<Socket> idle = Set.of(one.socket(), two.socket());
    Call probe = server.nextProbe();
    // After a stall of the machine, the first probe has come before a connection was idle.
    if (!idle.contains(probe.socket())) {
      probe.answer(200, Map.of());
      probe = server.nextProbe();
    }
    probe.socket().close();
    assertFalse(idle.contains(server.nextProbe().socket()));
  }

  @Test
  void aHealthyWaiterAsksNoOtherServer() throws Exception {
    var guard = acquire(1);
    Call wait = server.next();
    // A stall of the machine can delay a probe's answer, and then a question is right.
    for (int tries = 1; asksAnotherServerDuringTwoProbes(); tries++) {
      assertTrue(tries < 10, "it keeps asking another server");
    }
    wait.grant();
    guard.get();
    assertNoFurtherCall();
  }

  private boolean asksAnotherServerDuringTwoProbes() throws Exception {
    for (int probe = 0; probe < 2; probe++) {
      server.nextProbe().answer(200, Map.of());
    }
    return second.takeProbes() + third.takeProbes() > 0;
  }

  private CompletableFuture<Guard> acquire(int waitHours) {
    return locks.lock("a").waitUpTo(ofHours(waitHours)).acquireAsync();
  }

  private void assertNoFurtherCall() {
    assertFalse(server.hasCall() || second.hasCall() || third.hasCall());
  }
}
