package leasehold.spring;

import java.io.File;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.springframework.boot.context.properties.ConfigurationProperties;

/**
 * The settings of the client and its jobs. One that is left out is null, and has its default.
 *
 * @param servers URLs of all nodes. By default LEASEHOLD_SERVER, or http://127.0.0.1:7070.
 * @param clientId Name that others see as the holder. By default HOST/PID.
 * @param credential Secret or token. It takes precedence over the credential file.
 * @param credentialFile File with the credential, which is read again every few seconds.
 * @param caFile CA certificates to trust, in PEM. By default LEASEHOLD_SERVER_CA, or the JVM's.
 * @param proxy URL of an HTTP proxy. The JVM's proxy settings are ignored.
 * @param timeout Limit of a call with its retries, beyond its wait. By default 15 seconds.
 * @param requestHeaders Headers that go with every request, such as a key for a gateway.
 * @param combine Whether concurrent acquires and releases share requests. On by default.
 * @param jobs Settings of ShedLock jobs. NAME.alert-after is the time without a success after which
 *     the job is overdue, such as 26h.
 */
@ConfigurationProperties("leasehold")
public record LeaseholdProperties(
    List<String> servers,
    String clientId,
    String credential,
    File credentialFile,
    File caFile,
    String proxy,
    Duration timeout,
    // The name is not "headers", which Spring would fill from the variable LEASEHOLD_HEADERS. That
    // variable is meant for Leasehold's command-line tools.
    Map<String, String> requestHeaders,
    Boolean combine,
    // The values are no records, because Spring would then end a job's name at its first dot.
    Map<String, String> jobs) {

  /** Leaves out the credential, the headers and the URLs, which may have a password. */
  @Override
  public String toString() {
    return "LeaseholdProperties[clientId=" + clientId + "]";
  }
}
