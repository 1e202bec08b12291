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
 * One HttpClient for one server. It cannot drop its idle connections, so it is retired as a whole.
 * Only the event loop calls it.
 */
final class HttpPool {
  /** Below the minute after which load balancers commonly forget a connection. */
  private static final long IDLE_MS = 50_000;

  /**
   * Waits come in bursts, and must take neither the connection nor the thread of a renewal.
   *
   * <p>{@code sendAsync} tells of a failure only on the common pool, which the application may
   * fill. So a number of requests at a time use {@code send} on a worker, and only further ones
   * depend on that pool.
   */
  enum Use {
    /** Most applications have no more waiters. */
    WAITS(16),
    /** Enough for the threads of a busy application. */
    OTHERS(64);

    final int sendersMax;

    Use(int sendersMax) {
      this.sendersMax = sendersMax;
    }
  }

  private final Network network;
  private final Endpoint server;
  private final HttpClient http;

  /** The thread of the HttpClient. It is empty on a platform that hides it or has renamed it. */
  private final Optional<Thread> selector;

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
    // Otherwise a system property that is meant for other servers turns the check of the name off.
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

  /** An HttpClient serves no request once its thread has met an error, such as a full heap. */
  boolean isDead() {
    return selector.isPresent() && !selector.get().isAlive();
  }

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
   * Completes the response on any thread, and hangs up if it fails. {@link #onEnded} must follow.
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
      stop();
    } else if (openRequests == 0) {
      cancelExpiry = network.loop().schedule(IDLE_MS, this::retire)::cancel;
    }
  }

  /** Closes all connections as soon as no request is under way. */
  void retire() {
    cancelExpiry.run();
    if (openRequests == 0 && !isRetired) {
      stop();
    }
    isRetired = true;
  }

  /**
   * Without TLS the platform's tasks are short, and a change of thread costs more than they do. But
   * the first one looks the name up, so none runs on the event loop.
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

  /** The platform asks for the body once it has a connection. */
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

  /** The platform skips the body handler only when a proxy refuses the login for a tunnel. */
  private static Response withoutBody(HttpResponse<Void> answer) {
    return new Response(answer.statusCode(), answer.headers(), new byte[0]);
  }

  private void stop() {
    try {
      HttpClient.class.getMethod("shutdownNow").invoke(http);
    } catch (ReflectiveOperationException beforeJava21) {
      // For the scenario a_shutdown_leaves_no_connection. Otherwise the thread and the connections
      // of each retired pool would stay until a garbage collection.
      selector.ifPresent(Thread::interrupt);
    }
  }

  /** It is in the group of the thread that has built the client. */
  private static Optional<Thread> findSelector(HttpClient http) {
    String name = "HttpClient-" + http.toString().replaceAll(".*\\(|\\)", "") + "-SelectorManager";
    Thread[] threads = new Thread[2 * Thread.activeCount()];
    int count = Thread.enumerate(threads);
    return Arrays.stream(threads, 0, count).filter(it -> it.getName().equals(name)).findAny();
  }
}
