package leasehold;

import java.util.Map;

/**
 * A live or ended grant, from {@link Client#recentGrants}.
 *
 * @param token its fencing token
 * @param isShared false if it is exclusive
 * @param metadata the pairs that its holder has attached
 */
public record RecentGrant(long token, boolean isShared, Map<String, String> metadata) {
  /** A list of this size may lack older grants. */
  public static final int COUNT_MAX = 100;

  /** Copies the metadata. */
  public RecentGrant {
    metadata = Map.copyOf(metadata);
  }
}
