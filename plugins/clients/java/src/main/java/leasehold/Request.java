package leasehold;

import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.TreeMap;
import java.util.stream.IntStream;

/** A call of the HTTP API, and the check of its answer. */
sealed interface Request<T> {
  String BATCH_PATH = "/v1/batch";

  String path();

  /** A request without a body is a GET. */
  default Map<String, Object> body() {
    return Map.of();
  }

  /**
   * Reads an answer with the status 200.
   *
   * @throws Json.Malformed if it lacks the fields of the route
   * @throws AttemptFailure if it answers another request
   */
  T read(Json answer);

  /** The lock that an acquire or a release is for. */
  default String resource() {
    return "";
  }

  /** How long the service may keep silent on purpose. */
  default long waitMs() {
    return 0;
  }

  /** The answer to give if the route is refused. If it is empty, such a refusal is a failure. */
  default Optional<T> withoutRoute() {
    return Optional.empty();
  }

  /** What every repeat of an acquire has in common, and so have the acquires of several locks. */
  record Terms(
      String clientId, Mode mode, long ttlMs, Map<String, String> metadata, OptionalInt permits) {}

  /** One part of a wait. */
  record Wait(long ms, boolean keepsPlace, boolean shedsEarly) {
    static final Wait NONE = new Wait(0, false, false);
  }

  record Acquire(String resource, Terms terms, String requestId, Wait part, List<Grant> holding)
      implements Request<Grant> {
    @Override
    public String path() {
      return "/v1/acquire-lock";
    }

    @Override
    public long waitMs() {
      return part.ms();
    }

    @Override
    public Map<String, Object> body() {
      Map<String, Object> body = new HashMap<>();
      body.put("resource", resource);
      body.put("client_id", terms.clientId());
      body.put("mode", terms.mode().wireName());
      body.put("ttl_ms", terms.ttlMs());
      body.put("request_id", requestId);
      terms.permits().ifPresent(permits -> body.put("permits", permits));
      if (!terms.metadata().isEmpty()) {
        body.put("metadata", terms.metadata());
      }
      if (part.ms() > 0) {
        body.put("wait_ms", part.ms());
        body.put("keep_place", part.keepsPlace());
      }
      if (part.shedsEarly()) {
        body.put("shed_early", true);
      }
      if (!holding.isEmpty()) {
        body.put("holding", holding.stream().map(Grant::reference).toList());
      }
      return body;
    }

    @Override
    public Grant read(Json answer) {
      String lock = answer.required("resource", String.class);
      String clientId = answer.required("client_id", String.class);
      String mode = answer.required("mode", String.class);
      long token = answer.count("token");
      long ttlMs = answer.count("ttl_ms");
      long validForMs = answer.count("valid_for_ms");
      if (!lock.equals(resource)
          || !clientId.equals(terms.clientId())
          || !mode.equals(terms.mode().wireName())) {
        throw AttemptFailure.ofMismatch();
      }
      return new Grant(
          resource, clientId, terms.mode(), token, ttlMs, validForMs, readSlot(answer));
    }

    /** A grant without a slot would be a shared lock that has no limit. */
    private OptionalInt readSlot(Json answer) {
      if (terms.permits().isEmpty()) {
        return OptionalInt.empty();
      }
      if (answer.get("slot").value() instanceof Long slot
          && slot >= 0
          && slot < terms.permits().getAsInt()) {
        return OptionalInt.of(slot.intValue());
      }
      throw AttemptFailure.ofMismatch();
    }
  }

  record ReadRecent(String resource) implements Request<List<RecentGrant>> {
    @Override
    public String path() {
      String name = Names.percentEncoded(resource);
      return "/v1/grants?resource=" + name + "&limit=" + RecentGrant.COUNT_MAX;
    }

    @Override
    public List<RecentGrant> read(Json answer) {
      return grantsOf(resource, answer).stream().map(ReadRecent::readGrant).toList();
    }

    private static RecentGrant readGrant(Json item) {
      boolean isShared = item.required("mode", String.class).equals(Mode.SHARED.wireName());
      return new RecentGrant(item.count("token"), isShared, item.pairs("metadata"));
    }
  }

  private static List<Json> grantsOf(String resource, Json page) {
    page.required("items", List.class);
    List<Json> items = page.list("items");
    for (Json item : items) {
      if (!item.required("resource", String.class).equals(resource)) {
        throw AttemptFailure.ofMismatch();
      }
    }
    return items;
  }

  record ReadLeader(String resource) implements Request<Optional<Leader>> {
    @Override
    public String path() {
      return "/v1/lock?resource=" + Names.percentEncoded(resource);
    }

    @Override
    public Optional<Leader> read(Json answer) {
      if (!answer.required("resource", String.class).equals(resource)) {
        throw AttemptFailure.ofMismatch();
      }
      answer.required("holders", List.class);
      for (Json holder : answer.list("holders")) {
        if (holder.required("mode", String.class).equals(Mode.EXCLUSIVE.wireName())) {
          String clientId = holder.required("client_id", String.class);
          return Optional.of(
              Leader.ofHolder(clientId, holder.count("token"), holder.pairs("metadata")));
        }
      }
      return Optional.empty();
    }
  }

  /**
   * Its answer is the time in milliseconds between a grant and the one before, by the service's
   * clock. It is endless for the first grant, and 0 if somebody else has had the lock since.
   */
  record ReadGap(Grant grant) implements Request<Long> {
    @Override
    public String path() {
      return "/v1/grants?resource=" + Names.percentEncoded(grant.resource()) + "&limit=2";
    }

    @Override
    public Long read(Json answer) {
      List<Json> newestFirst = grantsOf(grant.resource(), answer);
      if (newestFirst.isEmpty() || newestFirst.get(0).count("token") != grant.token()) {
        return 0L;
      }
      if (newestFirst.size() == 1) {
        return Long.MAX_VALUE;
      }
      return newestFirst.get(0).epochMs("granted_at") - newestFirst.get(1).epochMs("granted_at");
    }
  }

  /** Its answer is false if a gateway lacks the route. */
  record Withdraw(String resource, String clientId, String requestId) implements Request<Boolean> {
    @Override
    public String path() {
      return "/v1/withdraw";
    }

    @Override
    public Map<String, Object> body() {
      return Map.of("client_id", clientId, "request_id", requestId, "resource", resource);
    }

    @Override
    public Boolean read(Json answer) {
      if (!answer.required("request_id", String.class).equals(requestId)) {
        throw AttemptFailure.ofMismatch();
      }
      // A gateway that mirrors the request has the id, but not this.
      answer.required("was", String.class);
      return true;
    }

    @Override
    public Optional<Boolean> withoutRoute() {
      return Optional.of(false);
    }
  }

  /** Its answer says whether the request was still in line. */
  record CancelWait(String clientId, String requestId) implements Request<Boolean> {
    @Override
    public String path() {
      return "/v1/cancel-wait";
    }

    @Override
    public Map<String, Object> body() {
      return Map.of("client_id", clientId, "request_id", requestId);
    }

    @Override
    public Boolean read(Json answer) {
      return answer.required("cancelled", Boolean.class);
    }
  }

  /** Its answer is false for a repeat. */
  record Release(String resource, long token) implements Request<Boolean> {
    Release(Grant grant) {
      this(grant.resource(), grant.token());
    }

    boolean names(Grant grant) {
      return grant.token() == token && grant.resource().equals(resource);
    }

    @Override
    public String path() {
      return "/v1/release-lock";
    }

    @Override
    public Map<String, Object> body() {
      // With a client id, the service would refuse the grant of another process.
      return Map.of("resource", resource, "token", token);
    }

    @Override
    public Boolean read(Json answer) {
      return answer.required("released", Boolean.class);
    }
  }

  /** The calls that {@link Combiner} sends together. Its answer is empty if it is refused. */
  record Independent(List<Map<String, Object>> operations) implements Request<List<Json>> {
    @Override
    public String path() {
      return BATCH_PATH;
    }

    @Override
    public Map<String, Object> body() {
      // The map is sorted, because the service reads the kind of a batch before its operations.
      return new TreeMap<>(Map.of("independent", true, "operations", operations));
    }

    @Override
    public List<Json> read(Json answer) {
      Json.require(answer.list("results").size() == operations.size());
      return answer.list("results");
    }

    @Override
    public Optional<List<Json>> withoutRoute() {
      return Optional.of(List.of());
    }
  }

  /** The renewals and releases that {@link Keeper} sends together. A single one goes alone. */
  record Upkeep(List<Operation> operations) implements Request<List<Operation.Outcome>> {
    boolean goesAlone() {
      return operations.size() == 1;
    }

    @Override
    public String path() {
      return goesAlone() ? "/v1/" + operations.get(0).verb() + "-lock" : BATCH_PATH;
    }

    @Override
    public Map<String, Object> body() {
      return goesAlone()
          ? operations.get(0).grant().reference()
          : Map.of("operations", operations.stream().map(Operation::body).toList());
    }

    @Override
    public Optional<List<Operation.Outcome>> withoutRoute() {
      return goesAlone()
          ? Optional.empty()
          : Optional.of(Collections.nCopies(operations.size(), new Operation.Refused()));
    }

    @Override
    public List<Operation.Outcome> read(Json answer) {
      if (goesAlone()) {
        return List.of(operations.get(0).readSuccess(answer));
      }
      List<Json> results = answer.list("results");
      Json.require(results.size() == operations.size());
      return IntStream.range(0, results.size())
          .mapToObj(index -> operations.get(index).read(results.get(index)))
          .toList();
    }
  }
}
