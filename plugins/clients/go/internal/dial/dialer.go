// Package dial opens the connections of an [net/http.Transport] where [net.Dialer] would cost a
// lock. Each part names the conformance scenario that fails without it.
package dial

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"
)

const (
	// It allows for one lost SYN, which is sent again after 1 s.
	connectTimeout = 2 * time.Second
	// An address has this head start on the next. It fits into a renewal's attempt at a TTL of 1 s.
	headStart = 100 * time.Millisecond
)

// It replaces the error of package net, which passes for the caller's context.DeadlineExceeded.
var errTimeout = errors.New("no connection was made in time")

// Dialer connects to whichever address of a name answers.
type Dialer struct {
	resolver resolver
	connect  func(ctx context.Context, network, address string) (net.Conn, error)
	// latest is the address of the newest connection.
	latest atomic.Pointer[string]
}

// New returns a dialer that knows no address yet.
func New() *Dialer {
	return &Dialer{
		resolver: resolver{lookup: net.DefaultResolver.LookupIPAddr, known: map[string][]string{}},
		connect:  new(net.Dialer).DialContext,
	}
}

type overtimeKey struct{}

type overtime struct {
	onTimeout func()
	// Package http passes on the values of a request's context, but not its end.
	ended <-chan struct{}
}

// WithOvertime lets a dial report its time-out, and go on until the context ends.
func WithOvertime(ctx context.Context, onTimeout func()) context.Context {
	return context.WithValue(ctx, overtimeKey{}, overtime{onTimeout, ctx.Done()})
}

// DialContext is like [net.Dialer.DialContext].
func (d *Dialer) DialContext(ctx context.Context, network, target string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(target)
	if err != nil {
		return nil, err
	}
	addresses, err := d.resolver.resolve(ctx, host)
	if err != nil {
		return nil, err
	}
	return d.race(ctx, network, addresses, port)
}

type dialResult struct {
	address string
	conn    net.Conn
	err     error
}

// race dials the next address whenever one has failed or had its head start. The first connection
// wins. Package net gives a dead address 2 s or more, for each connection anew. This is for the
// scenario a_dead_first_address_is_passed_over_and_a_new_one_is_found.
func (d *Dialer) race(
	ctx context.Context, network string, addresses []string, port string,
) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan dialResult)
	try := func(address string) {
		conn, err := d.connect(ctx, network, net.JoinHostPort(address, port))
		select {
		case results <- dialResult{address, conn, err}:
		case <-ctx.Done():
			if err == nil {
				_ = conn.Close() // Nothing was written to it.
			}
		}
	}

	timeout := time.NewTimer(connectTimeout)
	defer timeout.Stop()
	var failures []error
	var overtimeEnded <-chan struct{}
	for next := 0; len(failures) < len(addresses); next++ {
		var isSlow <-chan time.Time
		if next < len(addresses) {
			go try(addresses[next])
			isSlow = time.After(headStart)
		}
		select {
		case result := <-results:
			if result.err == nil {
				d.latest.Store(&result.address)
				return result.conn, nil
			}
			failures = append(failures, result.err)
		case <-isSlow:
			d.resolver.demote(addresses[next])
		case <-timeout.C:
			caller, hasOvertime := ctx.Value(overtimeKey{}).(overtime)
			if !hasOvertime {
				return nil, errTimeout
			}
			overtimeEnded = caller.ended
			caller.onTimeout()
		case <-overtimeEnded:
			return nil, errTimeout
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, errors.Join(failures...)
}

// Avoid makes new connections prefer the other addresses of a name, for the scenario
// an_address_that_accepts_and_fails_is_passed_over. A request that has failed in the TLS handshake
// has no peer, and was most likely on the newest connection.
func (d *Dialer) Avoid(peer net.Addr) {
	if tcp, ok := peer.(*net.TCPAddr); ok {
		d.resolver.demote(tcp.IP.String())
		return
	}
	if latest := d.latest.Load(); latest != nil {
		d.resolver.demote(*latest)
	}
}
