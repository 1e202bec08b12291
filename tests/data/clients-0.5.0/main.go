// A program written against the Go client of release 0.5.0. Never edit it: if it does not compile
// or run, the client has broken its users.
//
// It uses what that release added. The programs of earlier releases use the rest.
package main

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
)

func main() {
	ctx := context.Background()
	tracing(ctx)
	jobInsideItsOwnLock(ctx)
	fmt.Println("done")
}

type traceKey struct{}

// A tracer notes the trace of the last request to each path.
type tracer struct {
	base   http.RoundTripper
	traces *sync.Map
}

func (t tracer) RoundTrip(request *http.Request) (*http.Response, error) {
	t.traces.Store(request.URL.Path, request.Context().Value(traceKey{}))
	return t.base.RoundTrip(request)
}

func tracing(ctx context.Context) {
	var traces sync.Map
	locks := must(leasehold.New(leasehold.Config{
		WrapTransport: func(base http.RoundTripper) http.RoundTripper {
			return tracer{base, &traces}
		},
	}))
	traceOf := func(path string) any {
		trace, _ := traces.Load(path)
		return trace
	}
	options := leasehold.Options{TTL: time.Hour}
	order := context.WithValue(ctx, traceKey{}, "order")

	guard := must(locks.Acquire(order, "go/traced", options))
	expect(traceOf("/v1/acquire-lock"), "order")
	expect(guard.Release(), nil)
	expect(traceOf("/v1/release-lock"), "order")

	guard = must(locks.Acquire(order, "go/traced", options))
	expect(guard.ReleaseContext(context.WithValue(ctx, traceKey{}, "refund")), nil)
	expect(traceOf("/v1/release-lock"), "refund")
	expect(locks.Close(ctx), nil)
}

func jobInsideItsOwnLock(ctx context.Context) {
	locks := must(leasehold.New(leasehold.Config{}))
	options := leasehold.Options{TTL: time.Hour, Wait: time.Minute}
	job := func(context.Context, *leasehold.Guard) error { return nil }
	outer := func(ctx context.Context, _ *leasehold.Guard) error {
		hasRun, err := locks.RunIfFree(ctx, "go/nightly", time.Minute, options, job)
		expect(hasRun, false)
		return err
	}
	expect(locks.Do(ctx, "go/nightly", options, outer), nil)
	expect(locks.Close(ctx), nil)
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
