// One configured server: its connections, and the log lines at the start and the end of its outage.

package transport

import (
	"log/slog"
	"net/http"
	"net/url"
	"sync/atomic"
)

// server is one configured URL. It has connections of its own, which are dropped when it fails.
type server struct {
	url         string
	headers     http.Header
	log         func() *slog.Logger
	connections *connections
	// roundTripper sends the requests. It is connections, or the application's wrapper around that.
	roundTripper http.RoundTripper
	// prober detects that the server is frozen. It is nil if there is no other server to turn to.
	prober *prober
	// isFailing makes an outage cause one warning, and not one for each request.
	isFailing atomic.Bool
}

func newServer(base *url.URL, config Config) *server {
	s := &server{
		url:         base.String(),
		headers:     config.Headers,
		log:         config.Log,
		connections: newConnections(config),
	}
	s.roundTripper = s.connections
	if config.Wrap != nil {
		s.roundTripper = config.Wrap(s.connections)
	}
	return s
}

// noteFailure makes the next attempt open a new connection, preferably to another address of the
// server's name. The pooled connections may all lead to the same dead machine.
func (s *server) noteFailure(failed exchangeInfo, err error) {
	s.connections.dialer.Avoid(failed.peer)
	// If the attempt has failed while it was still connecting, nothing is closed. Closing would abort
	// the handshake, whose connection the next attempt can use. Attempts whose timeout is shorter
	// than a handshake would then never get a connection.
	if !failed.wasConnecting {
		s.closeIdleConnections()
	}
	if s.isFailing.CompareAndSwap(false, true) {
		s.log().Warn("leasehold: requests to a server are failing", "server", s.url, "error", err)
	}
}

func (s *server) noteSuccess() {
	if s.isFailing.CompareAndSwap(true, false) {
		s.log().Info("leasehold: server is back", "server", s.url)
	}
}

func (s *server) closeIdleConnections() {
	s.connections.CloseIdleConnections()
	if own, ok := s.roundTripper.(interface{ CloseIdleConnections() }); ok {
		own.CloseIdleConnections()
	}
}
