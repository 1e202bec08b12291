package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** Asks one server, and accepts only Leasehold's answer to this very request. */
final class Attempt<T> {
  /** Lets the service end a wait with {@code wait_timeout}, before the request's own time-out. */
  private static final long WAIT_MARGIN_MS = 250;

  /** The service refuses a time-out of more than a day. */
  private static final long TIMEOUT_MAX_MS = 86_400_000;

  /** What gateways answer to a route that is not on their list. */
  private static final Set<Integer> UNLISTED_ROUTE = Set.of(403, 404, 405);

  /** A single call would get these answers too. */
  private static final Set<Integer> FAILS_ANY_ROUTE = Set.of(HttpProxy.LOGIN_REFUSED, 408, 429);

  private final Network network;
  private final Servers.Server server;
  private final Service.Source<T> source;
  private final long timeoutMs;
  private final CompletableFuture<Void> sending = new CompletableFuture<>();
  private final CompletableFuture<Service.Answer<T>> result = new CompletableFuture<>();
  private long limitMs;
  private Consumer<AttemptFailure> onOverdue;
  private String bearer;
  private Request<T> request;
  private String correlationId;
  private Moment sent;
  private Exchange exchange;
  private boolean isResent;
  private boolean isOverdue;
  private volatile boolean hasLeft;

  /** The time-out counts from the end of the request's wait. */
  Attempt(Network network, Servers.Server server, Service.Source<T> source, long timeoutMs) {
    this.network = network;
    this.server = server;
    this.source = source;
    this.timeoutMs = timeoutMs;
    limitMs = timeoutMs;
  }

  /** Makes the attempt only report its time-out, and accept an answer until this limit. */
  void allowOvertime(long limitMs, Consumer<AttemptFailure> onOverdue) {
    this.limitMs = limitMs;
    this.onOverdue = onOverdue;
  }

  /** Completes on any thread when the attempt has its connection. */
  CompletableFuture<Void> sending() {
    return sending;
  }

  /**
   * Whether an attempt that has ended with this error, or with null, cannot have taken effect. If
   * its connection is only now coming about, the question also keeps it from being sent.
   */
  boolean hasReachedNoNode(Throwable error) {
    return sending.cancel(false) || (error instanceof AttemptFailure it && it.wasTurnedAway());
  }

  /** Fails with an {@link AttemptFailure}, or with the service's refusal. It can be cancelled. */
  CompletableFuture<Service.Answer<T>> start() {
    Futures.step(result, network.credential().current(), this::send);
    return result;
  }

  private void send(String bearer) {
    this.bearer = bearer;
    request = source.next();
    correlationId = UUID.randomUUID().toString();
    // An earlier start of the validity is safe, and a later one is not.
    sent = Moment.now();
    hasLeft = false;
    Map<String, Object> fields = request.body();
    byte[] body = fields.isEmpty() ? new byte[0] : Json.write(fields).getBytes(UTF_8);
    boolean isWait = request.waitMs() > 0;
    var message = new Message(request.path(), headers(), body, isWait, this::beginSending);
    exchange = new Exchange(network, server.route, source.caller(), message);
    if (onOverdue != null) {
      exchange.allowOvertime(limitMs, this::onSilence);
    }
    var response = exchange.start(request.waitMs() + timeoutMs);
    server.watch(exchange, response);
    Futures.always(result, () -> response.cancel(false));
    Futures.step(result, response, this::onResponse, this::onNoResponse);
  }

  /** How long the service may work on the request. */
  static long serviceTimeoutMs(Request<?> request, long limitMs) {
    long timeoutMs = request.waitMs() > 0 ? request.waitMs() + WAIT_MARGIN_MS : limitMs;
    return Math.min(timeoutMs, TIMEOUT_MAX_MS);
  }

  /** An {@link AttemptFailure} if another attempt may succeed, or else the caller's exception. */
  static RuntimeException errorOf(int status, Problem problem) {
    boolean isPassing = (status == 408 || status == 503) && !problem.isPolicyFailure();
    boolean isRetryable = isPassing || problem.needsOtherServer();
    return isRetryable ? retryable(problem) : problem.toException(status);
  }

  private Map<String, String> headers() {
    Map<String, String> headers = new HashMap<>();
    headers.put("Leasehold-Timeout-Ms", Long.toString(serviceTimeoutMs(request, limitMs)));
    headers.put("Leasehold-Correlation-Id", correlationId);
    if (!bearer.isEmpty()) {
      headers.put("Authorization", "Bearer " + bearer);
    }
    return headers;
  }

  private boolean beginSending() {
    sending.complete(null);
    hasLeft = !sending.isCancelled() && source.beginSending();
    return hasLeft;
  }

  private void onSilence(Throwable silence) {
    if (!isOverdue) {
      AttemptFailure failure = blameServer(silence);
      isOverdue = true;
      onOverdue.accept(failure);
    }
  }

  private void onNoResponse(Throwable error) {
    if (error instanceof CancellationException) {
      result.cancel(false);
    } else if (isOverdue) {
      // The server has had its blame, and may have answered a newer attempt since.
      result.completeExceptionally(describe(error));
    } else if (exchange.wasStale(error) && !isResent) {
      network.loop().log().debug("retrying on a new connection after " + error);
      exchange.dropIdleConnections();
      isResent = true;
      if (request instanceof Request.Independent) {
        // Some of its callers may have given up since, so each call is sent again by itself.
        result.cancel(false);
        return;
      }
      send(bearer);
    } else {
      result.completeExceptionally(blameServer(error));
    }
  }

  private void onResponse(Response response) {
    try {
      read(response);
    } catch (Json.Malformed malformed) {
      if (lacksRoute(response.status(), UNLISTED_ROUTE.contains(response.status()))) {
        answerWithoutRoute();
        return;
      }
      String message = "the answer (HTTP " + response.status() + ") is not from Leasehold";
      throw blameServer(
          AttemptFailure.ofStatus(message, response.status(), response.retryAfterMs()));
    } catch (AttemptFailure failure) {
      throw blameServer(failure);
    }
  }

  private void read(Response response) {
    // An answer without the echo is accepted, because a gateway may strip the header.
    String echo = response.header("Leasehold-Correlation-Id").orElse(correlationId);
    if (!echo.equals(correlationId)) {
      throw AttemptFailure.ofMismatch();
    }
    Json json = Json.parse(new String(response.body(), UTF_8));
    boolean wasForwarded = response.header("Leasehold-Leader").isPresent();
    if (response.status() == 200) {
      T value = request.read(json);
      // A batch succeeds even if this server could not serve its operations.
      json.list("results").stream()
          .map(operation -> operation.get("problem"))
          .filter(Json::isObject)
          .map(Problem::read)
          .filter(Problem::needsOtherServer)
          .findAny()
          .ifPresentOrElse(
              problem -> blameServer(retryable(problem)), () -> server.onAnswer(wasForwarded));
      result.complete(new Service.Answer<>(value, sent));
      return;
    }
    Problem problem = Problem.read(json);
    if (problem.needsOtherServer()) {
      throw retryable(problem);
    }
    server.onAnswer(wasForwarded);
    onProblem(response.status(), problem);
  }

  private void onProblem(int status, Problem problem) {
    if (status == 401) {
      Futures.step(
          result,
          network.credential().reload(),
          latest -> {
            throw latest.equals(bearer) ? problem.toException(status) : retryable(problem);
          });
    } else if (lacksRoute(status, problem.code().equals(Problem.NOT_FOUND))) {
      answerWithoutRoute();
    } else {
      result.completeExceptionally(errorOf(status, problem));
    }
  }

  private boolean lacksRoute(int status, boolean isUnknown) {
    boolean isBatch = request.path().equals(Request.BATCH_PATH);
    return isBatch ? isRefused(status) : isUnknown && request.withoutRoute().isPresent();
  }

  /**
   * Whether an answer without results refuses a batch of the keeper or of the combiner. A gateway
   * that refuses batches may answer anything, even an unreadable 200.
   */
  private static boolean isRefused(int status) {
    return status == 501 || (status < 500 && !FAILS_ANY_ROUTE.contains(status));
  }

  private void answerWithoutRoute() {
    result.complete(new Service.Answer<>(request.withoutRoute().orElseThrow(), sent));
  }

  private AttemptFailure describe(Throwable error) {
    String viaProxy = network.proxy() == null ? "" : " through the proxy " + network.proxy();
    return AttemptFailure.at(server.route.server + viaProxy, error);
  }

  private AttemptFailure blameServer(Throwable error) {
    AttemptFailure failure = describe(error);
    if (hasLeft && failure.wasTurnedAway()) {
      source.onNotForwarded();
    }
    exchange.distrustRoute();
    server.onFailure(failure.getMessage());
    return failure;
  }

  private static AttemptFailure retryable(Problem problem) {
    return new AttemptFailure(AttemptFailure.Kind.TRANSIENT, problem.detail(), problem, null);
  }
}
