package leasehold_test

import (
	"context"
	"fmt"
	"io"
	"testing"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

var candidate = leasehold.LeadOptions{Metadata: map[string]string{"url": "here"}}

func TestALeaderStandsAgainUntilTheShutdown(t *testing.T) {
	var fake leaseholdtest.Fake
	client := fake.Client()
	terms := make(chan int64)
	task := func(ctx context.Context, guard *leasehold.Guard) error {
		terms <- guard.Token()
		<-ctx.Done()
		return guard.Release()
	}
	result := inBackground(func() error { return client.Lead(ctx, "a", candidate, task) })
	expect.Equal(t, expect.Receive(t, terms), 1)
	fake.Lose("a")
	expect.Equal(t, expect.Receive(t, terms), 2)
	leader, err := fake.Client().Leader(ctx, "a")
	expect.NoError(t, err)
	expect.Equal(t, fmt.Sprint(*leader), "{fake/1 2 map[url:here]}")

	expect.NoError(t, client.Close(ctx))
	expect.NoError(t, expect.Receive(t, result))
	acquire(t, fake.Client(), "a", leasehold.Options{Shared: true})
	leader, err = fake.Client().Leader(ctx, "a")
	expect.NoError(t, err)
	expect.Equal(t, leader, nil)
}

func TestACancelledLeaderReleasesBeforeItReturns(t *testing.T) {
	n, client := start(t)
	leading, cancel := context.WithCancel(ctx)
	defer cancel()
	err := client.Lead(leading, "a", candidate, func(ctx context.Context, _ *leasehold.Guard) error {
		cancel()
		expect.Receive(t, ctx.Done())
		return nil
	})
	expect.Is(t, err, context.Canceled)
	expect.Equal(t, len(n.seen(releasePath)), 1)
}

func TestOnlyLastingErrorsEndAnElection(t *testing.T) {
	n, client := start(t)
	fail := func(context.Context, *leasehold.Guard) error { return io.EOF }
	n.next(acquirePath, problem(429, "shed", 0))
	expect.Is(t, client.Lead(ctx, "a", candidate, fail), io.EOF)
	expect.Equal(t, n.seen(acquirePath)[1].Metadata["leasehold.election"], "true")
	n.next(acquirePath, problem(403, "forbidden", 0))
	expect.Is(t, client.Lead(ctx, "a", candidate, fail), leasehold.ErrDenied)
}

func TestAForeignAnswerDoesNotMeanThatNobodyLeads(t *testing.T) {
	n, client := start(t)
	n.next("/v1/lock", answer(200, `{"resource":"b","holders":[]}`), answer(200, `{"resource":"a"}`))
	_, err := client.Leader(ctx, "a")
	expect.Is(t, err, leasehold.ErrUnavailable)
}
