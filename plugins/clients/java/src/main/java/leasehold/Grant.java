package leasehold;

import java.util.Map;
import java.util.OptionalInt;

/**
 * A lock as the service has granted it.
 *
 * @param token the fencing token, which is higher than that of every earlier grant
 * @param validForMs how long the client may rely on the lock, from when it sent the request
 * @param slot the number of a semaphore's permit, or empty for any other lock
 */
record Grant(
    String resource,
    String clientId,
    Mode mode,
    long token,
    long ttlMs,
    long validForMs,
    OptionalInt slot) {
  /** The JSON fields by which a request refers to this grant. */
  Map<String, Object> reference() {
    return Map.of("resource", resource, "token", token);
  }
}
