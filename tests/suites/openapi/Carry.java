import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.LocksApi;
import org.openapitools.client.model.Acquire;
import org.openapitools.client.model.Release;
import org.openapitools.client.model.Renew;

/** Acquires, renews and releases a lock with a generated client, and prints the token. */
public final class Carry {
    private Carry() {}

    public static void main(String[] arguments) throws ApiException {
        LocksApi locks = new LocksApi(new ApiClient().setBasePath(arguments[0]));
        Acquire acquire = new Acquire().resource("report").clientId("java").ttlMs(3_600_000L);
        long token = locks.acquireLock(acquire, null, null).getToken();
        locks.renewLock(new Renew().resource("report").token(token), null);
        locks.releaseLock(new Release().resource("report").token(token), null);
        // The last token is nullable, which generators map to a type of its own.
        long lastToken = locks.lock("report", null, null).getLastToken();
        System.out.println(token + " " + lastToken);
    }
}
