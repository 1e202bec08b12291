package leasehold;

import java.util.Map;

/** A lock as the service has granted it. */
record Grant(String resource, String clientId, Mode mode, long token, long ttlMs, long validForMs) {
  /** The fields by which a request names it. */
  Map<String, Object> reference() {
    return Map.of("resource", resource, "token", token);
  }
}
