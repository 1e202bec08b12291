package leasehold;

import javax.net.ssl.SSLContext;

/**
 * What the connections of a client share.
 *
 * @param tls null if no server has TLS
 * @param proxy null for direct connections
 */
record Network(
    EventLoop loop,
    Workers workers,
    Addresses.Resolver resolver,
    SSLContext tls,
    HttpProxy proxy) {}
