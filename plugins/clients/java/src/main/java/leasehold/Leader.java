package leasehold;


import java.util.HashMap;
import java.util.Map;

/**
 * The instance that leads an {@link Election}.
 *
 * @param clientId the id of its client
 * @param token its term, which is higher than that of every earlier leader
 * @param metadata the pairs that it has stood with
 */
public record Leader(String clientId, long token, Map<String, String> metadata) {
  /** Copies the metadata. */
  public Leader {
    metadata = Map.copyOf(metadata);
  }

  static Leader ofHolder(String clientId, long token, Map<String, String> metadata) {
    Map<String, String> own = new HashMap<>(metadata);
    own.remove(Election.METADATA_KEY);
    return new Leader(clientId, token, own);
  }
}
