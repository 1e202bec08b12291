package leasehold;


import java.util.HashMap;
import java.util.Map;

/**
 * The instance that leads an {@link Election}, as {@link Client#leader} reports it.
 *
 * @param clientId the id of the leader's client
 * @param token the leader's fencing token, which is higher than that of every earlier leader
 * @param metadata the key-value pairs that the leader has set with {@link Election#metadata}
 */
public record Leader(String clientId, long token, Map<String, String> metadata) {
  /** Copies the metadata. */
  public Leader {
    metadata = Map.copyOf(metadata);
  }

  /**
   * Makes the leader from the lock's holder, without the metadata that the election itself adds.
   */
  static Leader ofHolder(String clientId, long token, Map<String, String> metadata) {
    Map<String, String> own = new HashMap<>(metadata);
    own.remove(Election.METADATA_KEY);
    return new Leader(clientId, token, own);
  }
}
