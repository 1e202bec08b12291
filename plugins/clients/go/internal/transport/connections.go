// The pool of HTTP/1.1 connections to one server.
//
// After a failure, all connections to that server may lead to the same dead machine, so the client
// must be able to drop them all. An [http.Transport] cannot do that for connections that are in
// use, so the whole Transport is replaced.

package transport

import (
	"context"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/dial"
)

const (
	// maxIdle limits only the idle connections. Connections in use have no limit, so that acquires
	// which wait for a lock cannot keep a renewal from getting a connection.
	maxIdle = 64
	// idleTimeout closes a connection before a load balancer forgets it, which commonly happens after
	// 60 s of silence.
	idleTimeout = 30 * time.Second
	// maxAnswerBytes bounds the memory for the headers and for the body of an answer. The largest
	// real answer, a full batch of refusals, is far smaller.
	maxAnswerBytes = 4 << 20
)

// connections is the [http.RoundTripper] for one server: an [http.Transport] that can be replaced.
type connections struct {
	dialer  *dial.Dialer
	current atomic.Pointer[http.Transport]
}

func newConnections(config Config) *connections {
	c := &connections{dialer: dial.New()}
	tlsConfig := config.TLS.Clone()
	// A configuration that the application also uses elsewhere may offer HTTP/2, with which one
	// dead connection would hold up every call.
	tlsConfig.NextProtos = nil
	c.current.Store(&http.Transport{
		DialContext:            c.dialer.DialContext,
		Proxy:                  http.ProxyURL(config.Proxy),
		OnProxyConnectResponse: checkTunnel,
		TLSClientConfig:        tlsConfig,
		TLSHandshakeTimeout:    AttemptMax,
		MaxIdleConnsPerHost:    maxIdle,
		IdleConnTimeout:        idleTimeout,
		MaxResponseHeaderBytes: maxAnswerBytes,
		DisableCompression:     true,
	})
	return c
}

// checkTunnel turns a proxy's refusal of CONNECT into an error that has the HTTP status. The error
// of package http lacks the status, which decides whether a retry can help.
func checkTunnel(_ context.Context, _ *url.URL, _ *http.Request, answer *http.Response) error {
	switch answer.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusProxyAuthRequired:
		return errProxyLogin
	}
	return &foreignError{status: answer.StatusCode, isToConnect: true}
}

func (c *connections) RoundTrip(request *http.Request) (*http.Response, error) {
	return c.current.Load().RoundTrip(request)
}

// CloseIdleConnections closes the idle connections now, and those in use when their requests end.
// An http.Transport keeps closing connections that become idle only until it gets its next request,
// so later requests go to a new Transport.
func (c *connections) CloseIdleConnections() {
	c.current.Swap(c.current.Load().Clone()).CloseIdleConnections()
}
