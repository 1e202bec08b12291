package leasehold;

import java.util.Locale;

/** Whether a grant admits other holders. */
enum Mode {
  EXCLUSIVE,
  SHARED;

  boolean conflictsWith(Mode other) {
    return this == EXCLUSIVE || other == EXCLUSIVE;
  }

  String wireName() {
    return name().toLowerCase(Locale.ROOT);
  }
}
