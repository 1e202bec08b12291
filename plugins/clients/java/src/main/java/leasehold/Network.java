package leasehold;

import java.nio.ByteBuffer;
import java.util.Map;
import javax.net.ssl.SSLContext;

/**
 * The threads and the settings that all HTTP requests of one client share.
 *
 * @param tls null if no server uses TLS
 * @param proxy null for direct connections
 * @param headers the headers that the application adds to every request
 * @param readBuffer serves all sockets in turn, so that a thousand waiters need no buffer each
 */
record Network(
    EventLoop loop,
    Workers workers,
    Credential credential,
    SSLContext tls,
    HttpProxy proxy,
    Map<String, String> headers,
    ByteBuffer readBuffer) {
  static final int READ_BYTES = 32 << 10;
}
