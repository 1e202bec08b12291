package leasehold;

import java.util.Map;
import java.util.function.BooleanSupplier;

/**
 * An HTTP request, in the form in which {@link Exchange} hands it to a connection.
 *
 * @param isWait whether the request waits for a lock, so that the server may stay silent for long
 * @param beginSending is called on any thread once there is a connection. If it returns false, as
 *     after a cancellation, the request is not sent.
 */
record Message(
    String path,
    Map<String, String> headers,
    byte[] body,
    boolean isWait,
    BooleanSupplier beginSending) {
  String method() {
    return body.length == 0 ? "GET" : "POST";
  }
}
