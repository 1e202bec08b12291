package leasehold;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.sql.SQLException;
import org.junit.jupiter.api.Test;

class FencingTest {
  private static final String REDIS = "STALETOKEN {\"code\":\"stale_token\",\"token\":33}";

  @Test
  void aRefusalIsFoundAmongTheCauses() {
    SQLException batch = new SQLException();
    batch.setNextException(new SQLException("stale", "LH001"));
    assertTrue(Fencing.isStaleToken(new RuntimeException(batch)));
    assertTrue(Fencing.isStaleToken(new RuntimeException(new RuntimeException(REDIS))));
  }

  @Test
  void otherRefusalsAndMereTextAreNotStale() {
    assertFalse(Fencing.isStaleToken(new SQLException("LH001 stale_token", "LH002")));
    assertFalse(Fencing.isStaleToken(new RuntimeException("ERR unknown key " + REDIS)));
    assertFalse(Fencing.isStaleToken(null));
  }

  @Test
  void aCycleOfCausesEnds() {
    Exception first = new Exception();
    first.initCause(new Exception(first));
    assertFalse(Fencing.isStaleToken(first));
  }
}
