package leasehold_test

import (
	"context"
	"io"
	"net/http"
	"runtime"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

const (
	outcomeHeader = "Work-Outcome"
	plainRelease  = `{"resource":"a","token":1}`
)

func runJob(ctx context.Context, client *leasehold.Client, task leasehold.Task) error {
	_, err := client.RunIfFree(ctx, "a", time.Hour, once, task)
	return err
}

func failing(context.Context, *leasehold.Guard) error { return io.EOF }

func forbidden(t *testing.T) leasehold.Task {
	return func(context.Context, *leasehold.Guard) error {
		t.Error("the task has run")
		return nil
	}
}

// untilEnded returns when the call has ended, even by a panic or by runtime.Goexit.
func untilEnded(t *testing.T, call func() error) {
	done := make(chan any, 1)
	go func() {
		defer func() { done <- recover() }()
		_ = call()
	}()
	expect.Receive(t, done)
}

func TestEveryAttemptOfAJobDescribesTheSameRun(t *testing.T) {
	node, client := start(t)
	node.next(acquirePath, problem(503, "overloaded", 5*time.Millisecond))
	options := leasehold.Options{
		Period: "today", UntilSuccess: true, AlertAfter: time.Minute, HoldTarget: time.Second,
	}
	began := time.Now()
	_, err := client.RunIfFree(ctx, "a", 144*time.Hour, options, nothing)
	expect.NoError(t, err)
	first := node.seen(acquirePath)[0]
	expect.Contains(t, first.body,
		`"at_least_ms":518400000,"period":"today","until_success":true,"alert_after_ms":60000}`)
	expect.Equal(t, first.Job.DueAt.Sub(began).Abs() < expect.Timeout, true)
	expect.Equal(t, first.TTL, 10_000)
	expect.Equal(t, first.HoldTarget, 0)
	expect.Equal(t, node.seen(acquirePath)[1].body, first.body)
}

func TestEachJobOptionMakesAJobThatCannotWaitOrShare(t *testing.T) {
	node, client := start(t)
	for _, options := range []leasehold.Options{
		{Period: "today", Wait: time.Second},
		{UntilSuccess: true, Shared: true},
		{AlertAfter: time.Hour, Permits: leasehold.Permits(2)},
	} {
		_, err := client.RunIfFree(ctx, "a", 0, options, forbidden(t))
		expect.Is(t, err, leasehold.ErrInvalid)
		expect.Contains(t, err.Error(), "sleep inside the lock")
	}
	_, err := client.RunIfFree(ctx, "a", 0, patient, nothing)
	expect.NoError(t, err)
	expect.Equal(t, node.seen(acquirePath)[0].Job, nil)
	expect.Equal(t, node.seen(releasePath)[0].body, plainRelease)
	expect.Equal(t, node.seen(releasePath)[0].header.Get(outcomeHeader), "")
}

func TestAJobFailsAtOnceAtAClusterWithoutJobs(t *testing.T) {
	for status, code := range map[int]string{400: "invalid_request", 409: "conflict"} {
		node, client := start(t)
		body := `{"type":"urn:leasehold:problem:x","field":"job","code":"` + code + `"}`
		node.next(acquirePath, answer(status, body))
		err := runJob(ctx, client, forbidden(t))
		expect.Is(t, err, leasehold.ErrInvalid)
		expect.Contains(t, err.Error(), "command version 9")
		expect.Equal(t, len(node.seen(acquirePath)), 1)
	}
}

func TestTheReleaseOfAJobHasItsOutcomeInTheBody(t *testing.T) {
	exit := func(context.Context, *leasehold.Guard) error { runtime.Goexit(); return nil }
	const failed = `"outcome":"failed"}`
	for name, c := range map[string]struct {
		task leasehold.Task
		want string
	}{
		"success": {nothing, `"outcome":"succeeded"}`},
		"error":   {failing, failed},
		"panic":   {func(context.Context, *leasehold.Guard) error { panic("in the task") }, failed},
		"Goexit":  {exit, failed},
		"Fail":    {func(_ context.Context, g *leasehold.Guard) error { g.Fail(); return nil }, failed},
		"own release": {
			func(_ context.Context, g *leasehold.Guard) error { return g.Release() },
			`"at_least_ms":0}`,
		},
		"Fail and own release": {
			func(_ context.Context, g *leasehold.Guard) error { g.Fail(); return g.Release() },
			`"outcome":"failed","at_least_ms":0}`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			node, client := start(t)
			untilEnded(t, func() error { return runJob(ctx, client, c.task) })
			expect.Equal(t, node.seen(releasePath)[0].body, `{"resource":"a","token":1,`+c.want)
		})
	}
}

func TestAPanicReachesTheCaller(t *testing.T) {
	_, client := start(t)
	defer func() { expect.Equal(t, recover(), "in the task") }()
	_ = runJob(ctx, client, func(context.Context, *leasehold.Guard) error { panic("in the task") })
}

func TestAJobThatIsStoppedByCloseHasFailed(t *testing.T) {
	node, client := start(t)
	err := runJob(ctx, client, func(held context.Context, _ *leasehold.Guard) error {
		go func() { _ = client.Close(ctx) }()
		<-held.Done()
		return nil
	})
	expect.Is(t, err, leasehold.ErrLost)
	expect.Contains(t, node.seen(releasePath)[0].body, `"outcome":"failed"`)
}

func TestAnErrorAfterALossIsNoFailureOfAPlainLock(t *testing.T) {
	for _, want := range []string{"", "failed"} {
		node, client := start(t)
		err := client.Do(ctx, "a", once, func(held context.Context, g *leasehold.Guard) error {
			go func() { _ = client.Close(ctx) }()
			<-held.Done()
			if want != "" {
				g.Fail()
			}
			return held.Err()
		})
		expect.Is(t, err, leasehold.ErrLost)
		expect.Equal(t, node.seen(releasePath)[0].header.Get(outcomeHeader), want)
	}
}

func TestALeadersTermHasNoOutcome(t *testing.T) {
	node, client := start(t)
	expect.Is(t, client.Lead(ctx, "a", leasehold.LeadOptions{}, failing), io.EOF)
	expect.Equal(t, node.seen(releasePath)[0].header.Get(outcomeHeader), "")
}

func TestEveryBlockReportsAFailureInAHeaderAndRepeatsIt(t *testing.T) {
	for name, block := range map[string]func(*leasehold.Client) error{
		"Do": func(c *leasehold.Client) error { return c.Do(ctx, "a", once, failing) },
		"DoAll": func(c *leasehold.Client) error {
			task := func(context.Context, *leasehold.Guards) error { return io.EOF }
			return c.DoAll(ctx, []string{"a"}, once, task)
		},
	} {
		t.Run(name, func(t *testing.T) {
			node, client := start(t)
			node.next(releasePath, notFound)
			expect.Is(t, block(client), io.EOF)
			expect.NoError(t, client.Close(ctx))
			expect.Equal(t, len(node.seen(releasePath)), 2)
			for _, release := range node.seen(releasePath) {
				expect.Equal(t, release.body, plainRelease)
				expect.Equal(t, release.header.Get(outcomeHeader), "failed")
			}
		})
	}
}

func TestAJobThatIsCancelledAsItsGrantArrivesWithdrawsIt(t *testing.T) {
	node := startNode(t)
	caller, cancel := context.WithCancel(ctx)
	defer cancel()
	cancelAfter := func(base http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(r *http.Request) (*http.Response, error) {
			defer cancel()
			return base.RoundTrip(r.WithContext(ctx))
		})
	}
	client := connect(t, leasehold.Config{Servers: []string{node.URL}, WrapTransport: cancelAfter})
	expect.Is(t, runJob(caller, client, forbidden(t)), context.Canceled)
	expect.NoError(t, client.Close(ctx))
	expect.Equal(t, node.seen(withdrawPath)[0].RequestID, node.seen(acquirePath)[0].RequestID)
	expect.Equal(t, len(node.seen(releasePath)), 0)
}

func TestACleanUpNeverBeginsARun(t *testing.T) {
	node, client, lines := startLogged(t)
	caller, cancel := context.WithCancel(ctx)
	node.next(acquirePath, interrupt(cancel))
	node.next(withdrawPath, noSuchRoute)
	expect.Is(t, runJob(caller, client, forbidden(t)), context.Canceled)
	expect.NoError(t, client.Close(ctx))
	expect.Contains(t, expect.Receive(t, lines), "refuses /v1/withdraw")
	expect.Equal(t, len(node.seen(acquirePath)), 1)
}
