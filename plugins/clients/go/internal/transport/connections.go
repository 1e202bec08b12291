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
	// So many callers at once find an open connection. Connections in use have no limit, so
	// waiters cannot keep a renewal from getting one.
	maxIdle = 64
	// Load balancers commonly forget a connection after 60 s of silence.
	idleTimeout = 30 * time.Second
	// The largest real answer, a full batch of problems, is far smaller.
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

// checkTunnel keeps the status of a refusal, which package http drops.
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

// CloseIdleConnections also has the connections in use closed, when their requests end. A Transport
// does that only until its next request, so a new one takes its place.
func (c *connections) CloseIdleConnections() {
	c.current.Swap(c.current.Load().Clone()).CloseIdleConnections()
}
