package pool

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// A healthy name server answers this soon, so a name that has moved is followed at once.
	// After that, the last good addresses are used.
	lookupGrace = 20 * time.Millisecond
	// It leaves the system's resolver time to turn to its other name servers.
	lookupTimeout = 30 * time.Second
)

// resolver remembers the addresses of names, so that slow or failing DNS costs no lock.
type resolver struct {
	lookupHost func(ctx context.Context, host string) ([]string, error)

	mu sync.Mutex
	// known has the last good addresses of each name. Those that have failed are last.
	known   map[string][]string
	running map[string]*lookup
}

type lookup struct {
	began time.Time
	done  chan struct{}
	// err is set before done is closed.
	err error
}

// resolve returns the addresses in the order in which to try them.
func (r *resolver) resolve(ctx context.Context, host string) ([]string, error) {
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return []string{host}, nil
	}
	lookup := r.startLookup(host)
	var isSlow <-chan time.Time
	if len(r.addresses(host)) > 0 {
		isSlow = time.After(lookupGrace - time.Since(lookup.began))
	}
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-isSlow:
	case <-lookup.done:
		if len(r.addresses(host)) == 0 {
			return nil, lookup.err
		}
	}
	return r.addresses(host), nil
}

func (r *resolver) addresses(host string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.known[host])
}

// startLookup joins the lookup of that name if one is running.
func (r *resolver) startLookup(host string) *lookup {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running[host] == nil {
		r.running[host] = &lookup{began: time.Now(), done: make(chan struct{})}
		go r.run(host, r.running[host])
	}
	return r.running[host]
}

func (r *resolver) run(host string, l *lookup) {
	defer close(l.done)
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	found, err := r.lookupHost(ctx, host)

	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.running, host)
	if err != nil {
		l.err = err
		return
	}
	// New addresses come first, and the others keep their order.
	old := r.known[host]
	slices.SortStableFunc(found, func(a, b string) int {
		return slices.Index(old, a) - slices.Index(old, b)
	})
	r.known[host] = found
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
