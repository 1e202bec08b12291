package leasehold;

import java.util.Map;
import javax.net.ssl.SSLContext;

/**
 * What the connections of a client share.
 *
 * @param proxy null for direct connections
 * @param headers the application's own, for every request
 */
record Network(
    EventLoop loop,
    Workers workers,
    SilentSockets silentSockets,
    Credential credential,
    SSLContext tls,
    HttpProxy proxy,
    Map<String, String> headers) {}
