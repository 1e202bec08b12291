package leasehold;

import java.util.Map;
import java.util.function.BooleanSupplier;

/**
 * An HTTP request.
 *
 * @param isWait whether the server may keep silent on purpose
 * @param beginSending is asked on any thread once there is a connection, and may forbid the sending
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
