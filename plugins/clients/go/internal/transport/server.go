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
	// roundTripper is connections, or what the application has made of it.
	roundTripper http.RoundTripper
	// prober is nil if there is no other server to turn to.
	prober    *prober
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

// noteFailure makes the next attempt dial, because the idle connections may all lead to the same
// dead machine.
func (s *server) noteFailure(failed exchangeInfo, err error) {
	s.connections.dialer.Avoid(failed.peer)
	// Closing would also end the handshake that is under way. It is left to the next attempt,
	// because attempts that are shorter than a handshake would otherwise never get a connection.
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
