package leasehold;

import java.util.Map;
import java.util.function.BooleanSupplier;

/**
 * An HTTP request, in the form in which an {@link Exchange} takes it.
 *
 * @param isAcquire whether the request is an acquire or a batch of the combiner, which both come in
 *     bursts
 * @param hasRelease whether it is such a batch, and carries a release
 * @param isWait whether the request waits for a lock, so that the server may stay silent for long
 * @param beginSending is called once there is a connection. If it returns false, as after a
 *     cancellation, the request is not sent.
 */
record Message(
    String path,
    Map<String, String> headers,
    byte[] body,
    boolean isAcquire,
    boolean hasRelease,
    boolean isWait,
    BooleanSupplier beginSending) {
  String method() {
    return body.length == 0 ? "GET" : "POST";
  }
}
