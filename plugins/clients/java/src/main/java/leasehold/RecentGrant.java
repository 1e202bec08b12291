package leasehold;

import java.util.Map;

/**
 * A live or ended grant of a lock, from {@link Client#recentGrants}.
 *
 * @param token the grant's fencing token
 * @param isShared false if the grant is exclusive
 * @param metadata the key-value pairs that its holder has attached
 */
public record RecentGrant(long token, boolean isShared, Map<String, String> metadata) {
  /** The most grants that one call returns. If it returns this many, older grants may exist. */
  public static final int COUNT_MAX = 100;

  /** Copies the metadata. */
  public RecentGrant {
    metadata = Map.copyOf(metadata);
  }
}
