package transport

import (
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/pool"
)

// server is one configured URL. It has a pool of its own, which is dropped when it fails.
type server struct {
	url  string
	log  func() *slog.Logger
	pool *pool.Pool
	// roundTripper is the pool, or what the application has made of it.
	roundTripper http.RoundTripper
	// prober is nil if there is no other server to turn to.
	prober    *prober
	isFailing atomic.Bool
}

func newServer(base *url.URL, config Config) *server {
	s := &server{url: base.String(), log: config.Log, pool: pool.New(base, config.Proxy, config.TLS)}
	s.roundTripper = s.pool
	if config.Wrap != nil {
		s.roundTripper = config.Wrap(s.pool)
	}
	if len(config.Servers) > 1 {
		s.prober = newProber(s)
	}
	return s
}

// noteFailure makes the next attempt dial, because the idle connections may all lead to the same
// dead machine.
func (s *server) noteFailure(peer net.Addr, err error) {
	s.pool.Avoid(peer)
	s.closeIdleConnections()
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
	s.pool.CloseIdleConnections()
	if own, ok := s.roundTripper.(interface{ CloseIdleConnections() }); ok {
		own.CloseIdleConnections()
	}
}
