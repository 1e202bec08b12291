package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * Sends one request to one server, and classifies what comes back. It runs on the event loop.
 *
 * <p>An attempt succeeds only with Leasehold's answer to this very request, so that a faulty proxy
 * or cache cannot hand one caller another's grant. It fails with an {@link AttemptFailure} if
 * another attempt may succeed, and with the application's exception if the service has refused the
 * request for good. It also tells {@link Servers} whether the server has answered or failed, which
 * decides where the next attempt goes.
 *
 * <p>The only retry that happens here is after a pooled connection turns out to be closed, because
 * that says nothing about the server. Other retries are left to whoever started the attempt.
 *
 * <p>The request comes from a {@code source}, which counts the requests that may have taken effect.
 * It may be a batch, which carries the operations of several calls.
 */
final class Attempt<T> {
  /**
   * The service gets this much time beyond a request's wait for the lock, so that it answers
   * {@code wait_timeout} instead of failing the request with a timeout.
   */
  private static final long WAIT_MARGIN_MS = 250;

  /** The service refuses a timeout of more than a day. */
  private static final long TIMEOUT_MAX_MS = 86_400_000;

  /** The statuses with which gateways answer a route that they are not configured to pass. */
  private static final Set<Integer> UNLISTED_ROUTE = Set.of(403, 404, 405);

  /**
   * A request for a single lock would get these statuses too. So as the answer to a batch, they do
   * not show that a gateway blocks batches.
   */
  private static final Set<Integer> FAILS_ANY_ROUTE = Set.of(HttpProxy.LOGIN_REFUSED, 408, 429);

  private final Network network;
  private final Servers.Server server;
  private final Service.Source<T> source;
  private final long timeoutMs;
  private final CompletableFuture<Void> sending = new CompletableFuture<>();
  private final CompletableFuture<Service.Answer<T>> result = new CompletableFuture<>();

  /** When the request is given up. It equals {@code timeoutMs} without {@link #allowOvertime}. */
  private long limitMs;

  private Consumer<AttemptFailure> onOverdue;
  private String bearer;
  private Request<T> request;
  private String correlationId;
  private Moment sent;
  private Exchange exchange;

  /** Whether the one retry after a closed pooled connection has been used. */
  private boolean isResent;

  /** Whether the timeout was reported, and the request stays open in case of a late answer. */
  private boolean isOverdue;

  /** Whether the request has begun to be sent, and the source has counted it as sent. */
  private boolean hasLeft;

  /** {@code timeoutMs} counts from the end of the request's wait for the lock, if it has a wait. */
  Attempt(Network network, Servers.Server server, Service.Source<T> source, long timeoutMs) {
    this.network = network;
    this.server = server;
    this.source = source;
    this.timeoutMs = timeoutMs;
    limitMs = timeoutMs;
  }

  /**
   * Keeps the request open after its timeout. The timeout is then only reported to
   * {@code onOverdue}, and an answer is accepted until {@code limitMs} after the start. On a slow
   * network, such a late answer can still renew a lock.
   */
  void allowOvertime(long limitMs, Consumer<AttemptFailure> onOverdue) {
    this.limitMs = limitMs;
    this.onOverdue = onOverdue;
  }

  /** Completes when the attempt has its connection. */
  CompletableFuture<Void> sending() {
    return sending;
  }

  /**
   * Whether this attempt, which has ended, certainly had no effect. If the attempt has no
   * connection yet, this method also keeps it from ever being sent, so that the result stays true.
   *
   * @param error how the attempt has ended, or null if it has succeeded
   */
  boolean hasReachedNoNode(Throwable error) {
    return sending.cancel(false) || (error instanceof AttemptFailure it && it.wasTurnedAway());
  }

  /** Sends the request. Cancelling the result closes the request's connection. */
  CompletableFuture<Service.Answer<T>> start() {
    Futures.step(result, network.credential().current(), this::send);
    return result;
  }

  private void send(String bearer) {
    this.bearer = bearer;
    request = source.next();
    correlationId = UUID.randomUUID().toString();
    // A grant's validity counts from this moment, so it is read before the request can leave. A
    // later reading could make the client trust a lock that the service has already ended.
    sent = Moment.now();
    hasLeft = false;
    Map<String, Object> fields = request.body();
    byte[] body = fields.isEmpty() ? new byte[0] : Json.write(fields).getBytes(UTF_8);
    var isAcquire = request instanceof Request.Acquire || request instanceof Request.Independent;
    boolean hasRelease = request instanceof Request.Independent batch && batch.hasRelease();
    boolean isWait = request.waitMs() > 0;
    var message =
        new Message(
            request.path(), headers(), body, isAcquire, hasRelease, isWait, this::beginSending);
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

  /**
   * Turns the service's error into an {@link AttemptFailure} if another attempt may succeed, and
   * otherwise into the exception for the application.
   */
  static RuntimeException errorOf(int status, Problem problem) {
    boolean isPassing = (status == 408 || status == 503) && !problem.isPolicyFailure();
    boolean isRetryable = isPassing || problem.needsOtherServer();
    return isRetryable ? retryable(problem) : problem.toException(status);
  }

  private Map<String, String> headers() {
    Map<String, String> headers = new HashMap<>(request.headers());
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
      // The server was marked as failed at the timeout, and may have answered a newer attempt
      // since.
      result.completeExceptionally(describe(error));
    } else if (exchange.dropPoolIfStale(error) && !isResent) {
      network.loop().log().debug("retrying on a new connection after " + error);
      isResent = true;
      if (request instanceof Request.Independent) {
        // Some callers in this batch may have given up since, so the batch is not sent again. The
        // combiner sees the cancellation, and sends each call as a request of its own.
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
      int status = response.status();
      String message = "the answer (HTTP " + status + ") is not from Leasehold";
      if (lacksRoute(status, UNLISTED_ROUTE.contains(status))) {
        answerWithoutRoute();
      } else if (status == 408 && response.retryAfterMs() == 0) {
        // A gateway may close an idle connection with this answer, just as a request sets out.
        onNoResponse(new IOException(message));
      } else {
        throw blameServer(AttemptFailure.ofStatus(message, status, response.retryAfterMs()));
      }
    } catch (AttemptFailure failure) {
      throw blameServer(failure);
    }
  }

  private void read(Response response) {
    // Leasehold echoes the request's correlation id, so another id means another request's answer.
    // An answer without the header is accepted, because a gateway may strip it.
    String echo = response.header("Leasehold-Correlation-Id").orElse(correlationId);
    if (!echo.equals(correlationId)) {
      throw AttemptFailure.ofMismatch();
    }
    Json json = Json.parse(new String(response.body(), UTF_8));
    boolean wasForwarded = response.header("Leasehold-Leader").isPresent();
    if (response.status() == 200) {
      T value = request.read(json);
      // A batch gets the status 200 even if this server could not serve its operations. Such a
      // server must count as failed, so that the retries go to another.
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
      // The credential's file may have been rotated. Retry only if it has a new credential.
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

  /**
   * Whether the answer means that a gateway or a node does not pass this route, and the request has
   * a fallback for that case ({@link Request#withoutRoute}).
   */
  private boolean lacksRoute(int status, boolean isUnknown) {
    boolean isBatch = request.path().equals(Request.BATCH_PATH);
    return isBatch ? isRefused(status) : isUnknown && request.withoutRoute().isPresent();
  }

  /**
   * Whether an answer to a batch that has this status, and no results, means that batches do not
   * get through although single requests may. A gateway that refuses batches can answer almost
   * anything, even an unreadable 200.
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

  /** Marks the server as failed, so that the next attempt avoids it and its idle connections. */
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
