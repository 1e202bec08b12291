package leasehold_test

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

func TestACancelledAcquireReturnsBeforeItsCleanUp(t *testing.T) {
	node, client := start(t)
	caller, cancel := context.WithCancel(ctx)
	hasReturned := make(chan struct{})
	node.next(acquirePath, interrupt(cancel))
	node.next(withdrawPath, func(w http.ResponseWriter, r *http.Request) {
		<-hasReturned
		noSuchRoute(w, r)
	})
	_, err := client.Acquire(caller, "a", patient)
	close(hasReturned)
	expect.Equal(t, err, context.Canceled)
	expect.NoError(t, client.Close(ctx))
	expect.Equal(t, len(node.seen(releasePath)), 1)
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestNothingIsCleanedUpIfNothingWasSent(t *testing.T) {
	node := startNode(t)
	caller, cancel := context.WithCancel(ctx)
	defer cancel()
	var requests atomic.Int32
	count := func(base http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(r *http.Request) (*http.Response, error) {
			defer cancel()
			requests.Add(1)
			return base.RoundTrip(r)
		})
	}
	// The node speaks no TLS, so no connection comes about.
	servers := []string{strings.Replace(node.URL, "http", "https", 1)}
	client := connect(t, leasehold.Config{Servers: servers, WrapTransport: count})
	expect.Is(t, client.Do(caller, "a", once, nothing), context.Canceled)
	expect.NoError(t, client.Close(ctx))
	expect.Equal(t, requests.Load(), 1)
}

func TestTheCallersDeadlineEndsAWaitWithItsOwnError(t *testing.T) {
	client := new(leaseholdtest.Fake).Client()
	acquire(t, client, "a", once)
	caller, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()
	expect.Equal(t, client.Do(caller, "a", patient, nothing), context.DeadlineExceeded)
}

func TestAnInterruptedReleaseIsFinished(t *testing.T) {
	node, client := start(t)
	caller, cancel := context.WithCancel(ctx)
	node.next(releasePath, interrupt(cancel))
	expect.Equal(t, acquire(t, client, "a", once).ReleaseContext(caller), context.Canceled)
	expect.NoError(t, client.Close(ctx))
	expect.Equal(t, len(node.seen(releasePath)), 2)
}

func TestCloseEndsWaitsAndFreesALockOnceItsWorkHasEnded(t *testing.T) {
	var fake leaseholdtest.Fake
	client := fake.Client()
	guard := acquire(t, client, "a", once)
	waiter := inBackground(func() error { return client.Do(ctx, "a", patient, nothing) })
	expect.Eventually(t, func() bool { return fake.Waiting("a") == 1 })

	closed := inBackground(func() error { return client.Close(ctx) })
	expect.Receive(t, guard.Context(ctx).Done())
	expect.Is(t, expect.Receive(t, waiter), leasehold.ErrUnavailable)
	expect.Is(t, client.Do(ctx, "b", once, nothing), leasehold.ErrUnavailable)
	expect.Equal(t, len(fake.Held()), 1)

	expect.Is(t, guard.Release(), leasehold.ErrLost)
	expect.NoError(t, expect.Receive(t, closed))
	expect.Equal(t, len(fake.Held()), 0)
}

func TestCloseDoesNotReleaseUnfinishedWork(t *testing.T) {
	var fake leaseholdtest.Fake
	client := fake.Client()
	guard := acquire(t, client, "working", once)
	err := client.Close(ended())
	expect.Is(t, err, context.Canceled)
	expect.Contains(t, err.Error(), `"working"`)
	expect.Equal(t, len(fake.Held()), 1)

	expect.Is(t, guard.Release(), leasehold.ErrLost)
	expect.NoError(t, client.Close(ctx))
	expect.Equal(t, len(fake.Held()), 0)
}

type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func startLogged(t *testing.T) (*node, *leasehold.Client, logLines) {
	node := startNode(t)
	lines := make(logLines, 100)
	logger := slog.New(slog.NewTextHandler(lines, nil))
	return node, connect(t, leasehold.Config{Servers: []string{node.URL}, Logger: logger}), lines
}

func TestAnOutageIsLoggedOnceAndSoIsAFailedRelease(t *testing.T) {
	t.Parallel()
	node, client, lines := startLogged(t)
	node.next(renewPath, answer(502, ""), hangUp, hangUp)
	guard := acquire(t, client, "a\nb", renewing)
	parts := []string{"are failing", `in time" resource="a\nb"`, "back", "held again"}
	// Each request logs on a goroutine of its own, so the order is not certain.
	var logged strings.Builder
	for range parts {
		logged.WriteString(expect.Receive(t, lines))
	}
	for _, part := range parts {
		expect.Contains(t, logged.String(), part)
	}
	node.next(releasePath, problem(403, "forbidden", 0))
	expect.NoError(t, guard.Release())
	expect.Contains(t, expect.Receive(t, lines), "releasing a lock failed")
}

func TestAReusedConnectionThatWasClosedIsNoOutage(t *testing.T) {
	node, client, lines := startLogged(t)
	node.next(releasePath, hangUp)
	expect.NoError(t, client.Do(ctx, "a", once, nothing))
	expect.Equal(t, len(node.seen(releasePath)), 2)
	expect.Equal(t, len(lines), 0)
}

func TestABadConfigurationIsNamedWithoutItsSecrets(t *testing.T) {
	for part, config := range map[string]leasehold.Config{
		`"locks:7070"`:  {Servers: []string{"locks:7070"}},
		"@locks":        {Servers: []string{"http://me:secret,x@locks"}},
		"@proxy":        {Proxy: "socks5://me:secret@proxy"},
		"http://:3128":  {Proxy: "http://:3128"},
		"proxy:99999":   {Proxy: "http://proxy:99999"},
		"proxy:0":       {Proxy: "http://proxy:0"},
		"WrapTransport": {WrapTransport: func(http.RoundTripper) http.RoundTripper { return nil }},
		"not one word":  {Credential: "my secret"},
		"absent-ca.pem": {CAFile: "absent-ca.pem"},
	} {
		_, err := leasehold.New(config)
		expect.Is(t, err, leasehold.ErrInvalid)
		expect.Contains(t, err.Error(), part)
		expect.Equal(t, strings.Contains(err.Error(), "secret"), false)
	}
}

func TestABadOptionIsNamed(t *testing.T) {
	client := new(leaseholdtest.Fake).Client()
	for part, options := range map[string]leasehold.Options{
		"TTL is 10ns":        {TTL: 10},
		"Wait is -1s":        {Wait: -time.Second},
		"Holding[0] is nil":  {Holding: make([]*leasehold.Guard, 1)},
		"only for RunIfFree": {Period: "today"},
		"has 257 guards":     {Holding: make([]*leasehold.Guard, 257)},
	} {
		err := client.Do(ctx, "a", options, nothing)
		expect.Is(t, err, leasehold.ErrInvalid)
		expect.Contains(t, err.Error(), part)
	}
}

func TestAnErrorHasTheFieldsOfTheServicesAnswer(t *testing.T) {
	node, client := start(t)
	node.next(acquirePath, answer(403, `{"type":"urn:leasehold:problem:x","code":"policy_denied",
		"detail":"frozen","reason":"rule","how":"forced","policy":"freeze","retry_after_ms":7}`))
	denied := expect.As[*leasehold.Error](t, client.Do(ctx, "a", once, nothing))
	expect.Equal(t, denied.Detail, "frozen")
	expect.Equal(t, denied.Reason, "rule")
	expect.Equal(t, denied.How, "forced")
	expect.Equal(t, denied.Policy, "freeze")
	expect.Equal(t, denied.RetryAfterMs, 7)
}
