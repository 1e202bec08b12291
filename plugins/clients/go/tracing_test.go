package leasehold_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

type traceKey struct{}

func withTrace(name string) context.Context { return context.WithValue(ctx, traceKey{}, name) }

// startTraced also returns a function that lists the trace of each request so far.
func startTraced(t *testing.T) (*node, *leasehold.Client, func() string) {
	var mu sync.Mutex
	var traces []string
	record := func(base http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(r *http.Request) (*http.Response, error) {
			mu.Lock()
			traces = append(traces, fmt.Sprint(r.Context().Value(traceKey{})))
			mu.Unlock()
			return base.RoundTrip(r)
		})
	}
	node := startNode(t)
	client := connect(t, leasehold.Config{Servers: []string{node.URL}, WrapTransport: record})
	return node, client, func() string {
		mu.Lock()
		defer mu.Unlock()
		return strings.Join(traces, " ")
	}
}

func TestEveryBlockIsTracedFromItsAcquireToItsRelease(t *testing.T) {
	_, client, traces := startTraced(t)
	expect.NoError(t, client.Do(withTrace("do"), "a", once, nothing))
	_, err := client.RunIfFree(withTrace("job"), "a", 0, once, nothing)
	expect.NoError(t, err)
	expect.NoError(t, client.Lead(withTrace("lead"), "a", candidate, nothing))
	nothingAtAll := func(context.Context, *leasehold.Guards) error { return nil }
	expect.NoError(t, client.DoAll(withTrace("all"), []string{"a", "b"}, once, nothingAtAll))
	expect.Equal(t, traces(), "do do job job lead lead all all all all")
}

func TestAReleaseWithoutAContextIsTracedLikeItsAcquire(t *testing.T) {
	_, client, traces := startTraced(t)
	caller, cancel := context.WithCancel(withTrace("taker"))
	first, err := client.Acquire(caller, "a", once)
	expect.NoError(t, err)
	second, err := client.Acquire(caller, "b", once)
	expect.NoError(t, err)
	cancel()
	expect.NoError(t, first.Release())
	expect.NoError(t, second.ReleaseContext(withTrace("other")))
	expect.Equal(t, traces(), "taker taker taker other")
}

func TestOnlyTheFirstTryOfACleanUpIsTraced(t *testing.T) {
	node, client, traces := startTraced(t)
	caller, cancel := context.WithCancel(withTrace("caller"))
	node.next(acquirePath, interrupt(cancel))
	node.next(withdrawPath, answer(400, ""))
	expect.Is(t, client.Do(caller, "a", patient, nothing), context.Canceled)
	expect.NoError(t, client.Close(ctx))
	expect.Equal(t, traces(), "caller caller <nil>")
}
