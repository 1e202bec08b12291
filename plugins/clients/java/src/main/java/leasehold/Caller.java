package leasehold;

import java.net.URI;
import java.net.http.HttpRequest;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * What the HTTP requests of a call inherit from the application's thread that made the call.
 *
 * @param headers the call's own headers, and those of its trace under OpenTelemetry's agent. A call
 *     that has any goes alone, because an operation in a batch has no headers.
 */
record Caller(Map<String, String> headers) {
  /** The caller of requests that belong to no call of the application, such as renewals. */
  static final Caller NOBODY = new Caller(Map.of());

  /**
   * The client has no dependencies, so it cannot ask the agent for the trace. But whenever a thread
   * reads the headers of an HttpRequest, the agent adds those of that thread's trace, even if the
   * request is never sent. Outside a trace, or without the agent, this request has no headers.
   */
  private static final HttpRequest UNSENT =
      HttpRequest.newBuilder(URI.create(Endpoint.SERVER_EXAMPLE)).build();

  static Caller ofThisThread(Map<String, String> own) {
    Map<String, List<String>> trace = UNSENT.headers().map();
    if (trace.isEmpty()) {
      return new Caller(own);
    }
    Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
    trace.forEach((name, values) -> headers.put(name, String.join(",", values)));
    // Some formats pass on baggage as it is, and a line break in it would forge a header.
    headers.entrySet().removeIf(it -> !ExtraHeaders.isWellFormed(it.getKey(), it.getValue()));
    own.forEach(headers::putIfAbsent);
    return new Caller(headers);
  }
}
