package leasehold;

import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;

/** Calls to the servers, with failover and retries. Times are in milliseconds. */
final class Transport {
  static final long ATTEMPT_MAX = 5_000;
  /** Idle threads end, and none keeps the process alive. */
  static final Executor THREADS =
      Executors.newCachedThreadPool(
          work -> {
            Thread thread = new Thread(work, "leasehold");
            thread.setDaemon(true);
            return thread;
          });

  /** A probe's pause and its time-out. Both fit into the 3 s that a place in line outlives its node. */
  private static final long PROBE = 1_000;
  /** How long the search for the leader passes over a server that has failed. */
  private static final long AVOID = 30_000;

  private static final Set<String> OTHER_SERVER =
      Set.of("no_leader", "outcome_unknown", "shutting_down", "not_ready", "storage_full");
  /** A policy has failed on this very request. Repeats would get the caller held back. */
  private static final Set<String> POLICY_FAILED =
      Set.of("trap", "cpu", "memory", "stack", "bad_value", "held_back");

  record Answer(Json json, Moment sent) {}

  /** An attempt that is worth repeating. */
  static final class Transient extends LeaseholdException {
    private static final long serialVersionUID = 1;

    Transient(String message, Json problem) {
      super(message, problem);
    }
  }

  /** The transport's monitor guards its fields. */
  private static final class Server {
    final String url;
    final Set<Future<?>> waits = new HashSet<>();
    long failed = Moment.steadyMs() - AVOID;
    boolean isProbed;

    Server(String url) {
      if (!url.matches("https?://[^@?#]+") || URI.create(url).getHost() == null) {
        throw new IllegalArgumentException('"' + url.replaceAll("//.*@", "//...@") + "\" is not a URL like http://127.0.0.1:7070");
      }
      this.url = url.replaceAll("/+$", "");
    }
  }

  private final List<Server> servers;
  private final Credential credential;
  private final HttpClient http;
  private volatile Server current;

  Transport(List<String> urls, Credential credential, SSLContext tls) {
    if (urls.isEmpty()) {
      throw new IllegalArgumentException("no server is named");
    }
    this.servers = urls.stream().map(Server::new).toList();
    this.current = servers.get(0);
    this.credential = credential;
    HttpClient.Builder builder = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1);
    builder.proxy(HttpClient.Builder.NO_PROXY).connectTimeout(Duration.ofMillis(2 * PROBE));
    this.http = (tls == null ? builder : builder.sslContext(tls)).build();
  }

  /** Repeats a request that is safe to repeat. */
  Answer call(String path, Supplier<Map<String, ?>> body, long deadline) throws InterruptedException {
    int count = servers.size();
    for (int failures = 1; ; failures++) {
      // With several servers it starts short, so that a frozen one leaves time for the others.
      int rounds = Math.min((failures - 1) / count, 4);
      long patience = count == 1 ? ATTEMPT_MAX : Math.min(1_000L << rounds, ATTEMPT_MAX);
      Server server = current;
      try {
        return attempt(path, body.get(), Math.min(patience, Math.max(deadline - Moment.steadyMs(), 50)));
      } catch (Transient failure) {
        boolean isUntried = current != server && failures % count != 0;
        long pause = isUntried ? 0 : failure.retryAfter().toMillis() + random(30L << rounds);
        if (Moment.steadyMs() + pause >= deadline) {
          throw new UnavailableException("no server could serve: " + failure.getMessage(), failure.problem());
        }
        Thread.sleep(pause);
      }
    }
  }

  Answer attempt(String path, Map<String, ?> body, long patience) throws InterruptedException {
    Server server = current;
    String bearer = credential.get(false);
    long wait = new Json(body).number("wait_ms");
    HttpRequest.Builder request =
        HttpRequest.newBuilder(URI.create(server.url + path))
            .POST(HttpRequest.BodyPublishers.ofString(Json.write(body)))
            .header("Content-Type", "application/json")
            .header("User-Agent", "leasehold-java")
            .header("Leasehold-Timeout-Ms", Long.toString(wait > 0 ? wait + 250 : patience));
    if (!bearer.isEmpty()) {
      request.header("Authorization", "Bearer " + bearer);
    }
    // An earlier start of the validity is safe, and a later one is not.
    Moment sent = Moment.now();
    HttpResponse<String> response;
    try {
      response = exchange(request, wait + patience, wait > 0 ? server : null);
    } catch (IOException | TimeoutException error) {
      leave(server, true);
      throw new Transient(server.url + ": " + error.getMessage(), Json.EMPTY);
    }
    int status = response.statusCode();
    Json json = Json.parse(response.body());
    if (!json.isObject() || (status != 200 && json.text("code").isEmpty())) {
      leave(server, true);
      String seconds = response.headers().firstValue("Retry-After").filter(it -> it.matches("\\d{1,9}")).orElse("0");
      Json problem = new Json(Map.of("retry_after_ms", Long.parseLong(seconds) * 1000));
      String detail = server.url + ": the answer, " + status + ", is not from Leasehold";
      throw Set.of(429, 502, 503, 504).contains(status)
          ? new Transient(detail, problem)
          : new UnavailableException(detail, problem);
    }
    boolean hasFailed = OTHER_SERVER.contains(json.text("code"));
    if (hasFailed || response.headers().firstValue("Leasehold-Leader").isPresent()) {
      leave(server, hasFailed);
    }
    if (status == 200) {
      return new Answer(json, sent);
    }
    boolean isNew = status == 401 && !credential.get(true).equals(bearer);
    if (isNew || ((status == 408 || status == 503) && !POLICY_FAILED.contains(json.text("reason")))) {
      throw new Transient(json.text("detail"), json);
    }
    throw LeaseholdException.refusal(status, json);
  }

  static long random(long bound) {
    return ThreadLocalRandom.current().nextLong(bound + 1);
  }

  private HttpResponse<String> exchange(HttpRequest.Builder request, long timeout, Server probed)
      throws IOException, InterruptedException, TimeoutException {
    // sendAsync would answer on the common pool, which the application may have filled.
    var response = new FutureTask<>(() -> http.send(request.build(), BodyHandlers.ofString()));
    THREADS.execute(response);
    try {
      probe(probed, response, true);
      return response.get(timeout, TimeUnit.MILLISECONDS);
    } catch (ExecutionException error) {
      throw new IOException(error.getCause());
    } catch (CancellationException | TimeoutException silence) {
      throw new TimeoutException("it does not answer");
    } finally {
      probe(probed, response, false);
      // That closes the connection of a request that is not done.
      response.cancel(true);
    }
  }

  /** Goes on to the next server. One that has forwarded a request does not lead. */
  private synchronized void leave(Server server, boolean hasFailed) {
    long now = Moment.steadyMs();
    server.failed = hasFailed ? now : server.failed;
    if (current == server) {
      Server best = null;
      for (int step = 1; step <= servers.size(); step++) {
        Server next = servers.get((servers.indexOf(server) + step) % servers.size());
        best = best == null || Math.max(next.failed, now - AVOID) < best.failed ? next : best;
      }
      current = best;
    }
  }

  /** A wait is silent, and so is a frozen server. One thread tells them apart for all. */
  private synchronized void probe(Server server, Future<?> wait, boolean begins) {
    if (server != null && !begins) {
      server.waits.remove(wait);
    } else if (server != null && server.waits.add(wait) && servers.size() > 1 && !server.isProbed) {
      server.isProbed = true;
      THREADS.execute(() -> probeWhileWaits(server));
    }
  }

  private void probeWhileWaits(Server server) {
    for (boolean goesOn = true; goesOn; ) {
      boolean isSilent = false;
      try {
        Thread.sleep(PROBE);
        exchange(HttpRequest.newBuilder(URI.create(server.url + "/livez")), PROBE, null);
      } catch (TimeoutException | IOException | InterruptedException error) {
        isSilent = error instanceof TimeoutException;
      }
      synchronized (this) {
        if (isSilent) {
          server.waits.forEach(wait -> wait.cancel(true));
        }
        server.isProbed = goesOn = !server.waits.isEmpty();
      }
    }
  }
}
