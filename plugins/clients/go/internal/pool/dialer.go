package pool

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"
)

const (
	// It allows for one lost SYN, which is sent again after 1 s.
	dialTimeout = 2 * time.Second
	// An address has this head start on the next. It fits into a renewal's attempt at a TTL of 1 s.
	headStart = 100 * time.Millisecond
)

// It replaces the error of package net, which passes for the caller's context.DeadlineExceeded.
var errDialTimeout = errors.New("no connection was made in time")

// dialer connects to whichever address of a name answers.
type dialer struct {
	resolver resolver
	connect  func(ctx context.Context, network, address string) (net.Conn, error)
	// latest is the address of the newest connection.
	latest atomic.Pointer[string]
}

func newDialer() *dialer {
	return &dialer{
		resolver: resolver{
			lookupHost: net.DefaultResolver.LookupHost,
			known:      map[string][]string{},
			running:    map[string]*lookup{},
		},
		connect: new(net.Dialer).DialContext,
	}
}

func (d *dialer) dial(ctx context.Context, network, target string) (net.Conn, error) {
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
// wins.
func (d *dialer) race(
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

	timeout := time.NewTimer(dialTimeout)
	defer timeout.Stop()
	var failures []error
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
			return nil, errDialTimeout
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, errors.Join(failures...)
}

// avoid demotes the address at which a request has failed. A request that failed in the TLS
// handshake has no peer, and was most likely on the newest connection.
func (d *dialer) avoid(peer net.Addr) {
	if tcp, ok := peer.(*net.TCPAddr); ok {
		d.resolver.demote(tcp.IP.String())
		return
	}
	if latest := d.latest.Load(); latest != nil {
		d.resolver.demote(*latest)
	}
}
