package leasehold;

import java.util.Map;
import java.util.OptionalInt;

/** A lock as the service has granted it. Only a permit has a slot. */
record Grant(
    String resource,
    String clientId,
    Mode mode,
    long token,
    long ttlMs,
    long validForMs,
    OptionalInt slot) {
  /** The fields by which a request names it. */
  Map<String, Object> reference() {
    return Map.of("resource", resource, "token", token);
  }
}
