package leasehold;

import java.io.ByteArrayOutputStream;
import java.net.InetSocketAddress;
import java.net.ProtocolException;
import java.net.ProxySelector;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublisher;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandler;
import java.net.http.HttpResponse.BodySubscribers;
import java.net.http.HttpResponse.ResponseInfo;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import javax.net.ssl.SSLParameters;

/**
 * A pool of connections to one server, in the form of one HttpClient of the JDK. Only the event
 * loop calls this class.
 *
 * <p>HttpClient has no way to close its idle connections, which the client must do when they may
 * lead to a dead node. So the whole pool is retired instead: it gets no further requests, and is
 * stopped when its open requests have ended. {@link Route} then makes a new pool.
 */
final class HttpPool {
  /** An idle pool is retired after this time. Load balancers often drop a connection at 60 s. */
  private static final long IDLE_MS = 50_000;

  /**
   * The kinds of request that get separate pools. Waits for locks come in bursts and last long, so
   * they must not take the connection or the thread that a renewal needs.
   *
   * <p>HttpClient's {@code sendAsync} reports a failure only through the common ForkJoinPool, which
   * the application may keep busy. So up to {@code sendersMax} requests at a time use the blocking
   * {@code send} on a worker thread, and only further requests depend on the common pool.
   */
  enum Use {
    /** Acquires that wait for a lock. Most applications have no more than 16 at a time. */
    WAITS(16),
    /** All other requests. 64 at a time are enough for the threads of a busy application. */
    OTHERS(64);

    final int sendersMax;

    Use(int sendersMax) {
      this.sendersMax = sendersMax;
    }
  }

  private final Network network;
  private final Endpoint server;
  private final HttpClient http;

  /** HttpClient's selector thread. It is empty on a JDK that hides or has renamed that thread. */
  private final Optional<Thread> selector;

  /** Has a permit for each further request that may block a worker thread. See {@link Use}. */
  private final Semaphore senders;

  private Runnable cancelExpiry = () -> {};
  private int openRequests;
  private boolean hasAnswered;
  private boolean isRetired;

  HttpPool(Network network, Endpoint server, Use use, Semaphore senders) {
    this.network = network;
    this.server = server;
    this.senders = senders;
    Executor workers = use == Use.WAITS ? network.workers().waits() : network.workers().immediate();
    ProxySelector proxy = HttpClient.Builder.NO_PROXY;
    if (network.proxy() != null) {
      Endpoint hop = network.proxy().endpoint();
      proxy = ProxySelector.of(InetSocketAddress.createUnresolved(hop.host(), hop.port()));
    }
    // Ask for the check of the server's name explicitly. Otherwise an application that turns it off
    // for other servers, with a system property of the JDK, would turn it off here too.
    SSLParameters checkingName = network.tls().getDefaultSSLParameters();
    checkingName.setEndpointIdentificationAlgorithm("HTTPS");
    http =
        HttpClient.newBuilder()
            .version(HttpClient.Version.HTTP_1_1)
            .sslContext(network.tls())
            .sslParameters(checkingName)
            .proxy(proxy)
            .executor(server.isTls() ? workers : task -> runInPlace(task, workers))
            .build();
    selector = findSelector(http);
  }

  /** Whether the selector thread has died, as on a full heap. HttpClient then serves no request. */
  boolean isDead() {
    return selector.isPresent() && !selector.get().isAlive();
  }

  /** Like {@link #isDead}, but also true if the selector thread cannot be observed. */
  boolean mayBeDead() {
    return selector.isEmpty() || isDead();
  }

  boolean mayHaveIdleConnections() {
    return hasAnswered;
  }

  boolean isRetired() {
    return isRetired;
  }

  boolean isStopped() {
    return isRetired && openRequests == 0;
  }

  /**
   * Sends the request, and completes the response on any thread. If the response fails or is
   * cancelled, the connection is closed. The caller must call {@link #onEnded} afterwards.
   */
  void send(Message message, CompletableFuture<Response> response) {
    openRequests++;
    cancelExpiry.run();
    HttpRequest.Builder builder = HttpRequest.newBuilder(URI.create(server + message.path()));
    message.headers().forEach(builder::header);
    if (message.body().length > 0) {
      builder.method(message.method(), publisher(message));
    } else if (!message.beginSending().getAsBoolean()) {
      return;
    }
    HttpRequest request = builder.build();
    BodyHandler<Void> handler =
        head -> {
          ByteArrayOutputStream body = new ByteArrayOutputStream();
          return BodySubscribers.ofByteArrayConsumer(part -> collect(head, body, part, response));
        };
    Future<?> transfer;
    if (senders.tryAcquire()) {
      transfer = sendOnWorker(request, handler, response);
    } else {
      var call = http.sendAsync(request, handler);
      Futures.step(response, call, answer -> response.complete(withoutBody(answer)));
      transfer = call;
    }
    response.exceptionally(
        error -> {
          transfer.cancel(true);
          return null;
        });
  }

  void onEnded(boolean wasAnswered) {
    hasAnswered |= wasAnswered;
    openRequests--;
    if (isStopped()) {
      http.shutdownNow();
    } else if (openRequests == 0) {
      cancelExpiry = network.loop().schedule(IDLE_MS, this::retire)::cancel;
    }
  }

  /** Closes all connections as soon as no request is under way. */
  void retire() {
    cancelExpiry.run();
    if (openRequests == 0 && !isRetired) {
      http.shutdownNow();
    }
    isRetired = true;
  }

  /**
   * HttpClient's executor for plain HTTP. Without TLS its tasks are so short that handing them to
   * another thread costs more than running them. But a request's first task looks the host name up,
   * which can block, so no task runs on the event loop.
   */
  private void runInPlace(Runnable task, Executor workers) {
    if (network.loop().isCurrent()) {
      workers.execute(task);
    } else {
      task.run();
    }
  }

  private Future<?> sendOnWorker(
      HttpRequest request, BodyHandler<Void> handler, CompletableFuture<Response> response) {
    Runnable send = Futures.reporting(() -> withoutBody(http.send(request, handler)), response);
    FutureTask<Void> task = new FutureTask<>(send, null);
    Runnable sender =
        () -> {
          task.run();
          senders.release();
        };
    try {
      network.workers().immediate().execute(sender);
    } catch (OutOfMemoryError noThread) {
      senders.release();
      throw noThread;
    }
    return task;
  }

  /**
   * HttpClient asks for the body once it has a connection. That is the last moment at which the
   * request can be held back, so the publisher calls the message's {@code beginSending} then.
   */
  private static BodyPublisher publisher(Message message) {
    Flow.Publisher<ByteBuffer> body =
        subscriber -> {
          if (message.beginSending().getAsBoolean()) {
            BodyPublishers.ofByteArray(message.body()).subscribe(subscriber);
          }
        };
    return BodyPublishers.fromPublisher(body, message.body().length);
  }

  private static void collect(
      ResponseInfo head,
      ByteArrayOutputStream body,
      Optional<byte[]> part,
      CompletableFuture<Response> response) {
    if (part.isEmpty()) {
      response.complete(new Response(head.statusCode(), head.headers(), body.toByteArray()));
    } else if (body.size() + part.get().length > Response.BYTES_MAX) {
      response.completeExceptionally(new ProtocolException(Response.TOO_LARGE));
    } else {
      body.writeBytes(part.get());
    }
  }

  /**
   * The response if HttpClient has skipped the body handler, which otherwise completes the response
   * first. That happens only when a proxy refuses the login for a tunnel.
   */
  private static Response withoutBody(HttpResponse<Void> answer) {
    return new Response(answer.statusCode(), answer.headers(), new byte[0]);
  }

  /**
   * Finds the selector thread by its name, in the group of the thread that built the HttpClient.
   */
  private static Optional<Thread> findSelector(HttpClient http) {
    String name = "HttpClient-" + http.toString().replaceAll(".*\\(|\\)", "") + "-SelectorManager";
    Thread[] threads = new Thread[2 * Thread.activeCount()];
    int count = Thread.enumerate(threads);
    return Arrays.stream(threads, 0, count).filter(it -> it.getName().equals(name)).findAny();
  }
}
