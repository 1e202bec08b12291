// Package dial opens the connections of an [net/http.Transport], in place of [net.Dialer].
//
// With net.Dialer, a dead address or a failing name server can delay a renewal until its lock is
// lost. This dialer remembers the last good addresses of a name, tries them in quick succession,
// and moves addresses that have failed to the back. The comments name the scenarios of the
// conformance tests (plugins/clients/conformance) that fail without each measure.
package dial

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"
)

const (
	// connectTimeout allows for one lost SYN, which is sent again after 1 s.
	connectTimeout = 2 * time.Second
	// headStart is how long an address may take before the next address is dialled too. It is half of
	// a renewal's timeout at a TTL of 1 s, so the next address still has time.
	headStart = 100 * time.Millisecond
)

// errTimeout is used in place of the timeout of package net. That error matches
// context.DeadlineExceeded, so a caller would take it for the end of its own context.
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

// overtime is the context value that [WithOvertime] sets.
type overtime struct {
	onTimeout func()
	// ended is the Done channel of the request's context. Package http passes the values of that
	// context on to a dial, but not its cancellation.
	ended <-chan struct{}
}

// WithOvertime returns a context in which a dial does not fail at connectTimeout. It calls
// onTimeout instead, and goes on until ctx ends. Renewals use it, because a late answer still helps
// them.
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

// race dials the addresses in order, and starts the next whenever one has failed or has had its
// head start. The first connection wins. Package net would instead wait 2 s or more for a dead
// address, and would do so again for each connection. See the scenario
// a_dead_first_address_is_passed_over_and_a_new_one_is_found.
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

// Avoid makes new connections try the peer's address last, after a request to it has failed. See
// the scenario an_address_that_accepts_and_fails_is_passed_over.
//
// The peer is nil if the request failed in the TLS handshake. Avoid then takes the address of the
// newest connection, which the request most likely used.
func (d *Dialer) Avoid(peer net.Addr) {
	if tcp, ok := peer.(*net.TCPAddr); ok {
		d.resolver.demote(tcp.IP.String())
		return
	}
	if latest := d.latest.Load(); latest != nil {
		d.resolver.demote(*latest)
	}
}
