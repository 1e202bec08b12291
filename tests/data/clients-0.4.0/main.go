// A program written against the Go client of release 0.4.0. Never edit it: if it does not compile
// or run, the client has broken its users.
//
// It uses what that release added. clients-0.3.0 uses the rest.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

func main() {
	var requests atomic.Int64
	billing := must(leasehold.New(leasehold.Config{
		ClientID: "billing",
		WrapTransport: func(base http.RoundTripper) http.RoundTripper {
			return counter{base, &requests}
		},
	}))
	reports := must(leasehold.New(leasehold.Config{ClientID: "reports"}))

	ctx := context.Background()
	semaphore(ctx, billing, reports)
	severalLocks(ctx, billing, reports)
	election(ctx, billing, reports)
	deadlock(ctx, billing)
	expect(requests.Load() > 0, true)

	expect(reports.Close(ctx), nil)
	expect(billing.Close(ctx), nil)
	_, err := billing.Acquire(ctx, "go/a", leasehold.Options{})
	expect(errors.Is(err, leasehold.ErrUnavailable), true)

	staleToken()
	proxy(ctx)
	fake(ctx)
	fmt.Println("done")
}

type counter struct {
	base     http.RoundTripper
	requests *atomic.Int64
}

func (c counter) RoundTrip(request *http.Request) (*http.Response, error) {
	c.requests.Add(1)
	return c.base.RoundTrip(request)
}

func semaphore(ctx context.Context, billing, reports *leasehold.Client) {
	pool := leasehold.Options{TTL: time.Hour, Permits: leasehold.Permits(2)}
	first := must(billing.Acquire(ctx, "go/pool", pool))
	second := must(reports.Acquire(ctx, "go/pool", pool))
	expect(first.Slot(), 0)
	expect(second.Slot(), 1)
	_, err := reports.Acquire(ctx, "go/pool", pool)
	expect(errors.Is(err, leasehold.ErrNotAcquired), true)
	expect(first.ReleaseContext(ctx), nil)
	expect(second.ReleaseContext(ctx), nil)
}

func severalLocks(ctx context.Context, billing, reports *leasehold.Client) {
	options := leasehold.Options{TTL: time.Hour}
	overlapping := []string{"go/0", "go/b"}
	transfer := func(ctx context.Context, held *leasehold.Guards) error {
		expect(held.All()[0].Resource(), "go/a")
		expect(must(held.Guard("go/b")).Token(), held.All()[1].Token())
		_, err := reports.AcquireAll(ctx, overlapping, options)
		expect(errors.Is(err, leasehold.ErrNotAcquired), true)
		return held.Check()
	}
	expect(billing.DoAll(ctx, []string{"go/b", "go/a"}, options, transfer), nil)

	held := must(reports.AcquireAll(ctx, overlapping, options))
	whileHeld := held.Context(ctx)
	expect(whileHeld.Err(), nil)
	expect(held.Release(), nil)
	<-whileHeld.Done()
}

func election(ctx context.Context, billing, reports *leasehold.Client) {
	var zone string
	schedule := func(ctx context.Context, term *leasehold.Guard) error {
		leader := must(reports.Leader(ctx, "go/leader"))
		expect(leader.ClientID, "billing")
		expect(leader.Token, term.Token())
		zone = leader.Metadata["zone"]
		return nil
	}
	candidate := leasehold.LeadOptions{TTL: time.Hour, Metadata: map[string]string{"zone": "a"}}
	expect(billing.Lead(ctx, "go/leader", candidate, schedule), nil)
	expect(zone, "a")
	expect[*leasehold.Leader](must(reports.Leader(ctx, "go/leader")), nil)
}

func deadlock(ctx context.Context, client *leasehold.Client) {
	outer := must(client.Acquire(ctx, "go/outer", leasehold.Options{TTL: time.Hour}))
	inside := leasehold.Options{Wait: time.Minute, Holding: []*leasehold.Guard{outer}}
	_, err := client.Acquire(ctx, "go/outer", inside)
	var refusal *leasehold.Error
	expect(errors.As(err, &refusal), true)
	expect(refusal.Code, "would_deadlock")
	expect(outer.Release(), nil)
}

type driverError struct{}

func (driverError) Error() string    { return "stale" }
func (driverError) SQLState() string { return "LH001" }

func staleToken() {
	expect(leasehold.IsStaleToken(fmt.Errorf("write: %w", driverError{})), true)
	expect(leasehold.IsStaleToken(errors.New("another error")), false)
}

func proxy(ctx context.Context) {
	cutOff := must(leasehold.New(leasehold.Config{
		Proxy:   os.Getenv("DEAD_SERVER"),
		Logger:  slog.New(slog.NewTextHandler(io.Discard, nil)),
		Timeout: 100 * time.Millisecond,
	}))
	_, err := cutOff.Acquire(ctx, "go/a", leasehold.Options{})
	expect(errors.Is(err, leasehold.ErrUnavailable), true)
}

func fake(ctx context.Context) {
	var service leaseholdtest.Fake
	locks := service.Client()
	service.Refuse("nightly")
	_, err := locks.Acquire(ctx, "nightly", leasehold.Options{})
	expect(errors.Is(err, leasehold.ErrNotAcquired), true)
	denial := leasehold.NewError(leasehold.ErrDenied, "forbidden", "out of scope")
	service.RefuseWith("nightly", denial)
	_, err = locks.Acquire(ctx, "nightly", leasehold.Options{})
	expect(errors.Is(err, leasehold.ErrDenied), true)
	service.Allow("nightly")

	guard := must(locks.Acquire(ctx, "nightly", leasehold.Options{}))
	grant := leaseholdtest.Grant{Resource: "nightly", Token: guard.Token(), Shared: false}
	expect(service.Held()[0], grant)
	expect(service.Waiting("nightly"), 0)
	expect(service.Lose("nightly"), true)
	expect(errors.Is(guard.Check(), leasehold.ErrLost), true)
}

func must[T any](value T, err error) T {
	expect(err, nil)
	return value
}

func expect[T comparable](found, expected T) {
	if found != expected {
		panic(fmt.Sprintf("expected %v, found %v", expected, found))
	}
}
