package leasehold;

import java.time.Instant;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.OptionalLong;
import java.util.TreeMap;
import java.util.stream.IntStream;

/**
 * A request of the service's HTTP API. Each record below is one kind of request: it gives the path
 * and the JSON body, and reads the response into a {@code T}. {@link Attempt} does the sending.
 * docs/api.md describes the routes.
 *
 * <p>Reading also checks that the response fits the request, for example that a grant names the
 * lock that was asked for. Otherwise a faulty proxy or cache could hand one caller another's grant.
 */
sealed interface Request<T> {
  String BATCH_PATH = "/v1/batch";

  String path();

  /** The fields of the JSON body. A request without fields is a GET, and any other is a POST. */
  default Map<String, Object> body() {
    return Map.of();
  }

  /** The headers that belong to this kind of request. */
  default Map<String, String> headers() {
    return Map.of();
  }

  /**
   * Reads the body of a response with the status 200.
   *
   * @throws Json.Malformed if the body lacks the fields of this route
   * @throws AttemptFailure if the body answers another request
   */
  T read(Json answer);

  /** The lock that an acquire or a release is for. */
  default String resource() {
    return "";
  }

  /** How long the request may wait for a lock. The server stays silent for that time. */
  default long waitMs() {
    return 0;
  }

  /**
   * The answer to use if a gateway does not pass this route, so that the sender can fall back on
   * other routes. If it is empty, there is no fallback, and the attempt fails.
   */
  default Optional<T> withoutRoute() {
    return Optional.empty();
  }

  /**
   * The settings of an acquire that stay the same in every repeat, and for each lock of a call for
   * several locks. {@code permits} is empty unless the lock is a semaphore, and {@code job} is
   * empty unless the acquire is for the run of a job.
   */
  record Terms(
      String clientId,
      Mode mode,
      long ttlMs,
      Map<String, String> metadata,
      OptionalInt permits,
      OptionalLong holdTargetMs,
      Optional<Job> job) {}

  /**
   * The run of a scheduled job that an acquire is for. docs/scheduled-jobs.md has the rule by which
   * the service refuses a repeat.
   *
   * @param dueAtMs the caller's wall clock before the first attempt
   */
  record Job(
      long dueAtMs,
      long atLeastMs,
      Optional<String> period,
      boolean untilSuccess,
      OptionalLong alertAfterMs) {
    Map<String, Object> fields() {
      Map<String, Object> fields = new HashMap<>();
      fields.put("due_at", Instant.ofEpochMilli(dueAtMs).toString());
      fields.put("at_least_ms", atLeastMs);
      period.ifPresent(name -> fields.put("period", name));
      alertAfterMs.ifPresent(ms -> fields.put("alert_after_ms", ms));
      if (untilSuccess) {
        fields.put("until_success", true);
      }
      return fields;
    }
  }

  /**
   * The wait of one request. A long wait is sent in parts, because proxies cut silent requests.
   *
   * @param keepsPlace whether another part follows, so that the service keeps the waiter's place in
   *     the queue when this part times out
   * @param shedsEarly whether the service should refuse at once if it expects the wait to time out
   */
  record Wait(long ms, boolean keepsPlace, boolean shedsEarly) {
    static final Wait NONE = new Wait(0, false, false);
  }

  /**
   * Asks for a lock.
   *
   * @param requestId lets the service recognise a repeat, which then gets the same grant or the
   *     same place in the queue
   * @param holding the locks that the caller keeps while it waits, for the detection of deadlocks
   */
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
      terms.holdTargetMs().ifPresent(ms -> body.put("hold_target_ms", ms));
      terms.job().ifPresent(job -> body.put("job", job.fields()));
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

    /**
     * Reads the number of a semaphore's permit. A grant without a valid number is rejected, because
     * it would be an ordinary shared lock, with no limit on the holders.
     */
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

  /** Reads a lock's exclusive holder, which is the leader if the lock is used for an election. */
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
   * Gives up an acquire whose outcome is unknown: the service ends the wait or the grant that has
   * this request id. The answer is true, or false if a gateway does not pass the route.
   */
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
      // A gateway that echoes the request's body would pass the check above, but lacks this field.
      answer.required("was", String.class);
      return true;
    }

    @Override
    public Optional<Boolean> withoutRoute() {
      return Optional.of(false);
    }
  }

  /** Takes an acquire out of its lock's queue. The answer says whether it was still queued. */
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

  /** Releases the grant with this token. The answer is false if it had been released before. */
  record Release(String resource, long token, Report report) implements Request<Boolean> {
    Release(Grant grant, Report report) {
      this(grant.resource(), grant.token(), report);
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
      // The client id is left out, or the service would refuse to release another process's grant.
      Map<String, Object> body = report.fields();
      body.put("resource", resource);
      body.put("token", token);
      return body;
    }

    @Override
    public Map<String, String> headers() {
      return report.headers();
    }

    @Override
    public Boolean read(Json answer) {
      return answer.required("released", Boolean.class);
    }
  }

  /**
   * A batch of the {@link Combiner}: acquires and releases of different callers, each of which
   * succeeds or fails by itself. The answer has one result for each operation, or is empty if a
   * gateway or a node has refused the batch.
   */
  record Independent(List<Map<String, Object>> operations, boolean hasRelease)
      implements Request<List<Json>> {
    @Override
    public String path() {
      return BATCH_PATH;
    }

    @Override
    public Map<String, Object> body() {
      // The service must read "independent" before "operations", and sorting puts it first.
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

  /**
   * The renewals that the {@link Keeper} sends together. Several go as a batch. A single renewal
   * "goes alone", to its own route, which works even if a gateway refuses batches. The answer has
   * one outcome for each operation.
   */
  record Upkeep(List<Operation> operations) implements Request<List<Operation.Outcome>> {
    boolean goesAlone() {
      return operations.size() == 1;
    }

    @Override
    public String path() {
      return goesAlone() ? "/v1/renew-lock" : BATCH_PATH;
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
