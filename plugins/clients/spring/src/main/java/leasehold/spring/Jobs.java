package leasehold.spring;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;
import leasehold.Client;

/**
 * The shared state of all ShedLock jobs that use one client: the runs that hold a lock, the
 * observers for meters, the alerts, and whether the application is shutting down.
 *
 * <p>A {@link LeaseholdLockProvider} writes this state, and the starter's beans for shutdown,
 * health and meters use it. Those beans look it up by the client. They cannot inject the provider,
 * because the application makes that itself, and may wrap it in another provider.
 */
final class Jobs {
  /** How a request for a job's lock has ended. */
  enum Outcome {
    ACQUIRED,
    SKIPPED,
    FAILED
  }

  /** Is told of each request for a job's lock, each ended run and each loss. It must not block. */
  interface Observer {
    void onAttempt(String resource, Outcome outcome, Duration time);

    void onEnd(String resource, Duration time);

    void onLoss(String resource);
  }

  private static final System.Logger LOG = System.getLogger("leasehold");
  private static final Map<Client, Jobs> BY_CLIENT =
      Collections.synchronizedMap(new WeakHashMap<>());

  private final Set<Run> runs = ConcurrentHashMap.newKeySet();
  private final List<Observer> observers = new CopyOnWriteArrayList<>();
  private volatile String prefix = "";
  private volatile Alerts alerts = new Alerts(Map.of());
  private volatile boolean isClosing;

  private Jobs() {}

  static Jobs of(Client client) {
    return BY_CLIENT.computeIfAbsent(client, key -> new Jobs());
  }

  Alerts alerts() {
    return alerts;
  }

  void setAlerts(Alerts alerts) {
    this.alerts = alerts;
  }

  /** The prefix of lock names in the client's latest provider, or "" if it has no provider. */
  String prefix() {
    return prefix;
  }

  /**
   * Notes a new provider, and clears the flag of an earlier shutdown. A client that Spring does not
   * close can outlive one application context, and serve the next.
   */
  void onNewProvider(String prefix) {
    this.prefix = prefix;
    isClosing = false;
  }

  void add(Run run) {
    runs.add(run);
  }

  void remove(Run run) {
    runs.remove(run);
  }

  boolean isClosing() {
    return isClosing;
  }

  /** Notes that the shutdown has begun, and returns the runs that still hold their lock. */
  List<Run> beginClosing() {
    isClosing = true;
    return List.copyOf(runs);
  }

  void addObserver(Observer observer) {
    observers.add(observer);
  }

  void removeObserver(Observer observer) {
    observers.remove(observer);
  }

  void reportAttempt(String resource, Outcome outcome, Duration time) {
    report(observer -> observer.onAttempt(resource, outcome, time));
  }

  void reportEnd(String resource, Duration time) {
    report(observer -> observer.onEnd(resource, time));
  }

  void reportLoss(String resource) {
    report(observer -> observer.onLoss(resource));
  }

  /**
   * Tells the observers, and only logs their errors. A meter registry can throw, and that must not
   * keep a job from releasing its lock.
   */
  private void report(Consumer<Observer> event) {
    try {
      observers.forEach(event);
    } catch (RuntimeException error) {
      LOG.log(Level.WARNING, "cannot record a meter of a scheduled job: " + error);
    }
  }
}
