package leasehold;

import java.util.Map;
import javax.net.ssl.SSLContext;

/**
 * The threads and the settings that all HTTP requests of one client share.
 *
 * @param silentSockets watches the sockets of requests that bypass the JDK's HttpClient
 * @param proxy null for direct connections
 * @param headers the headers that the application adds to every request
 */
record Network(
    EventLoop loop,
    Workers workers,
    SilentSockets silentSockets,
    Credential credential,
    SSLContext tls,
    HttpProxy proxy,
    Map<String, String> headers) {}
