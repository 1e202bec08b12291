// A DNS cache that keeps slow or failing name servers from delaying the renewal of a lock.
//
// Every new connection starts a lookup. If the name has been resolved before, the connection waits
// only briefly for that lookup, and otherwise uses the last good addresses.

package dial

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// lookupGrace is how long a connection waits for a lookup if it has addresses to fall back on. A
	// healthy name server answers this soon, so a name that has moved is followed at once.
	lookupGrace = 20 * time.Millisecond
	// firstLookupTimeout is the wait if no address is known yet. It leaves the system's resolver time
	// to turn to its second name server, which it does after 5 s.
	firstLookupTimeout = 7 * time.Second
	// lookupTimeout is how long a lookup goes on in the background, for the benefit of later
	// connections. It leaves time to try three name servers.
	lookupTimeout = 30 * time.Second
)

// resolver remembers the addresses of names, which package net does not. The conformance scenario
// a_lock_outlives_a_failing_and_a_silent_name_server fails without it.
type resolver struct {
	// lookup is that of package net, except in tests. Package net merges concurrent lookups of one
	// name, so a silent name server does not get a query for each connection.
	lookup func(ctx context.Context, host string) ([]net.IPAddr, error)

	mu sync.Mutex
	// known has the last good addresses of each name. Those that have failed are last.
	known map[string][]string
}

// resolve returns the addresses in the order in which to try them.
func (r *resolver) resolve(ctx context.Context, host string) ([]string, error) {
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return []string{host}, nil
	}
	limit := firstLookupTimeout
	if len(r.addresses(host)) > 0 {
		limit = lookupGrace
	}
	outcome := make(chan error, 1)
	go func() { outcome <- r.refresh(host) }()

	var err error
	select {
	case err = <-outcome:
	case <-time.After(limit):
		err = &net.DNSError{Err: "no answer in time", Name: host, IsTimeout: true}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if addresses := r.addresses(host); len(addresses) > 0 {
		return addresses, nil
	}
	return nil, err
}

func (r *resolver) addresses(host string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.known[host])
}

// refresh looks the name up and stores its addresses. After a failure the old addresses stay.
func (r *resolver) refresh(host string) error {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	found, err := r.lookup(ctx, host)
	if err != nil {
		return err
	}
	var addresses []string
	for _, address := range found {
		addresses = append(addresses, address.String())
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	// New addresses come first, and the others keep their order.
	old := r.known[host]
	slices.SortStableFunc(addresses, func(a, b string) int {
		return slices.Index(old, a) - slices.Index(old, b)
	})
	r.known[host] = addresses
	return nil
}

// demote makes an address the last to be tried.
func (r *resolver) demote(address string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for host, addresses := range r.known {
		if i := slices.Index(addresses, address); i >= 0 {
			r.known[host] = append(slices.Delete(addresses, i, i+1), address)
		}
	}
}
