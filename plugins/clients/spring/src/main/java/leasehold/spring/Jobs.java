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
 * What the providers of one client share with the starter's beans. Those find it by the client,
 * because the application makes its provider itself, and may wrap it in another.
 */
final class Jobs {
  /** How a request for a job's lock has ended. */
  enum Outcome {
    ACQUIRED,
    SKIPPED,
    FAILED
  }

  /** Its methods must not block. */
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
  private volatile boolean isClosing;

  private Jobs() {}

  static Jobs of(Client client) {
    return BY_CLIENT.computeIfAbsent(client, key -> new Jobs());
  }

  /** That of the latest provider, or "" if there is none. */
  String prefix() {
    return prefix;
  }

  /** A client that Spring does not close can outlive a context, and serve the next one. */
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

  /** Returns the runs that still have their lock. */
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

  /** A registry can refuse a meter, which must not leave a lock behind. */
  private void report(Consumer<Observer> event) {
    try {
      observers.forEach(event);
    } catch (RuntimeException error) {
      LOG.log(Level.WARNING, "cannot record a meter of a scheduled job: " + error);
    }
  }
}
