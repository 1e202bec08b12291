package leasehold;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.net.InetAddress;
import java.util.List;
import org.junit.jupiter.api.Test;

class AddressesTest {
  private static final InetAddress A = InetAddress.ofLiteral("127.0.0.1");
  private static final InetAddress B = InetAddress.ofLiteral("127.0.0.2");
  private static final InetAddress C = InetAddress.ofLiteral("127.0.0.3");

  /** An IP address is never looked up again, so the tests can play the DNS. */
  private final Addresses addresses = new Addresses(null, Endpoint.ofServer("http://127.0.0.1:1"));

  @Test
  void anAddressIsKeptInAnyOrderUntilItLeavesTheDns() {
    addresses.onFound(List.of(A, B));
    assertEquals(A, next());
    addresses.onFound(List.of(B, A));
    assertEquals(A, next());
    addresses.onFound(List.of(C, B));
    assertEquals(C, next());
  }

  @Test
  void aFailedAddressIsTriedAgainOnlyAfterAllOthers() {
    addresses.onFound(List.of(A, B, C));
    for (InetAddress expected : List.of(A, B, C, A, B)) {
      assertEquals(expected, next());
      addresses.passOver(expected);
    }
  }

  private InetAddress next() {
    return addresses.next().resultNow().address().getAddress();
  }
}
