// Package pool keeps the HTTP/1.1 connections to one server. Package net/http writes and parses
// the messages.
//
// Unlike http.Transport, it does so on the caller's goroutine, which saves CPU time and wake-ups.
// It can also retire connections that are in use, and it outlasts a failure of DNS.
package pool

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"sync"
	"time"
)

const (
	// So many callers at once find an open connection. Connections in use have no limit, so
	// waiters cannot keep a renewal from getting one.
	maxIdle = 64
	// Load balancers commonly forget a connection after 60 s of silence.
	idleTimeout = 30 * time.Second
)

// Pool is an [http.RoundTripper] for one server. It never repeats a request. Of the hooks of
// [httptrace.ClientTrace] for connections, it calls GetConn and GotConn.
type Pool struct {
	route *route

	mu sync.Mutex
	// idle has the most recently used connection last.
	idle []*conn
	// A connection of an earlier generation is not used again.
	generation int
}

// New opens no connection. The proxy may be nil.
func New(server, proxy *url.URL, tlsConfig *tls.Config) *Pool {
	return &Pool{route: newRoute(server, proxy, tlsConfig)}
}

// RoundTrip implements [http.RoundTripper]. The connection is free again once the answer's body has
// been read to its end and closed.
func (p *Pool) RoundTrip(request *http.Request) (*http.Response, error) {
	c, err := p.get(request.Context())
	if err != nil {
		if request.Body != nil {
			_ = request.Body.Close() // The failure to connect is the one to report.
		}
		return nil, err
	}
	stop := context.AfterFunc(request.Context(), c.close)
	finish := func(isReusable bool) {
		if stop() && isReusable {
			p.put(c)
			return
		}
		c.close()
	}
	response, err := c.exchange(request, p.route.write)
	if err != nil {
		finish(false)
		return nil, err
	}
	response.Body = &body{reader: response.Body, keepsAlive: !response.Close, finish: finish}
	return response, nil
}

// CloseIdleConnections also has the connections in use closed, when their requests end.
func (p *Pool) CloseIdleConnections() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.generation++
	for _, c := range p.idle {
		c.idleTimer.Stop()
		c.close()
	}
	p.idle = nil
}

// Avoid makes new connections prefer the other addresses of the server's name. The peer is nil if
// a request has failed before it had a connection.
func (p *Pool) Avoid(peer net.Addr) { p.route.dialer.avoid(peer) }

func (p *Pool) get(ctx context.Context) (c *conn, err error) {
	trace := httptrace.ContextClientTrace(ctx)
	if trace != nil && trace.GetConn != nil {
		trace.GetConn(p.route.server)
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	for c = p.takeIdle(); c != nil && !c.isQuiet(); c = p.takeIdle() {
		c.close()
	}
	isReused := c != nil
	if !isReused {
		if c, err = p.connect(ctx); err != nil {
			return nil, err
		}
	}
	if trace != nil && trace.GotConn != nil {
		trace.GotConn(httptrace.GotConnInfo{Conn: c.stream, Reused: isReused, WasIdle: isReused})
	}
	return c, nil
}

// connect goes on after its caller has given up, and leaves the connection to the next. Otherwise
// attempts that are shorter than a handshake would never get one.
func (p *Pool) connect(ctx context.Context) (*conn, error) {
	connected := make(chan *conn)
	failed := make(chan error, 1)
	go func() {
		c, err := p.route.connect(context.WithoutCancel(ctx))
		if err != nil {
			failed <- err
			return
		}
		c.generation = p.currentGeneration()
		select {
		case connected <- c:
		case <-ctx.Done():
			p.put(c)
		}
	}()
	select {
	case c := <-connected:
		return c, nil
	case err := <-failed:
		return nil, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *Pool) currentGeneration() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.generation
}

func (p *Pool) takeIdle() *conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(p.idle) - 1
	if last < 0 {
		return nil
	}
	c := p.idle[last]
	p.idle = slices.Delete(p.idle, last, last+1)
	c.idleTimer.Stop()
	return c
}

func (p *Pool) put(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.generation != p.generation || len(p.idle) == maxIdle {
		c.close()
		return
	}
	p.idle = append(p.idle, c)
	if c.idleTimer == nil {
		c.idleTimer = time.AfterFunc(idleTimeout, func() { p.expire(c) })
		return
	}
	c.idleTimer.Reset(idleTimeout)
}

func (p *Pool) expire(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.idle, c); i >= 0 {
		p.idle = slices.Delete(p.idle, i, i+1)
		c.close()
	}
}
