package leasehold;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class MomentTest {
  @ParameterizedTest
  @CsvSource({
    "0,0,true",
    "9,10,true",
    "9,8,true",
    "10,10,false",
    "0,2,false",
    "1,3600000,false",
    "1,-3600000,false"
  })
  void theBootClockIsReadAgainAfterItsStepOrAnyJump(long steadyMs, long wallMs, boolean isReused) {
    Moment known = new Moment(-50, 7_000, 9_000_000);
    assertEquals(isReused, known.isJustBefore(known.steady() + steadyMs, known.wall() + wallMs));
  }
}
