package leasehold_test

import (
	"context"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

func TestALockInsideItselfIsRefusedAtOnce(t *testing.T) {
	client := new(leaseholdtest.Fake).Client()
	task := func(ctx context.Context, _ *leasehold.Guard) error {
		for code, wait := range map[string]time.Duration{"held": 0, "would_deadlock": time.Second} {
			err := client.Do(ctx, "a", leasehold.Options{Wait: wait}, nothing)
			expect.Is(t, err, leasehold.ErrNotAcquired)
			expect.Equal(t, expect.As[*leasehold.Error](t, err).Code, code)
			expect.Contains(t, err.Error(), "not reentrant")

			ran, err := client.RunIfFree(ctx, "a", 0, leasehold.Options{Wait: wait}, nothing)
			expect.NoError(t, err)
			expect.Equal(t, ran, false)
		}
		return nil
	}
	expect.NoError(t, client.Do(ctx, "a", once, task))
}

func TestASharedLockMayBeTakenInsideItself(t *testing.T) {
	client := new(leaseholdtest.Fake).Client()
	shared := leasehold.Options{Shared: true, Wait: time.Hour}
	task := func(ctx context.Context, _ *leasehold.Guard) error {
		return client.Do(ctx, "a", shared, nothing)
	}
	expect.NoError(t, client.Do(ctx, "a", shared, task))
}

func TestAGoroutineThatHasTheTasksContextStandsInLine(t *testing.T) {
	var fake leaseholdtest.Fake
	client := fake.Client()
	var result <-chan error
	task := func(ctx context.Context, _ *leasehold.Guard) error {
		detached := context.WithoutCancel(ctx)
		result = inBackground(func() error { return client.Do(detached, "a", patient, nothing) })
		expect.Eventually(t, func() bool { return fake.Waiting("a") == 1 || len(result) > 0 })
		return nil
	}
	expect.NoError(t, client.Do(ctx, "a", once, task))
	expect.NoError(t, expect.Receive(t, result))
}

func TestHoldingHasWhatIsCertainOrDeclared(t *testing.T) {
	node, client := start(t)
	stranger := connect(t, leasehold.Config{Servers: []string{node.URL}})
	sent := func(ctx context.Context, c *leasehold.Client, held ...*leasehold.Guard) []api.GrantID {
		expect.NoError(t, c.Do(ctx, "inner", leasehold.Options{Holding: held}, nothing))
		seen := node.seen(acquirePath)
		return seen[len(seen)-1].Holding
	}
	declared := acquire(t, client, "declared", once)
	var outlived context.Context
	task := func(ctx context.Context, outer *leasehold.Guard) error {
		outlived = context.WithoutCancel(ctx)
		expect.Equal(t, sent(ctx, client)[0], api.GrantID{Resource: "outer", Token: outer.Token()})
		expect.Equal(t, len(sent(ctx, client, outer, declared)), 2)
		expect.Equal(t, len(sent(ctx, stranger)), 0)
		return client.Do(ctx, "middle", once, func(ctx context.Context, _ *leasehold.Guard) error {
			expect.Equal(t, len(sent(ctx, client)), 2)
			return nil
		})
	}
	expect.NoError(t, client.Do(ctx, "outer", once, task))
	expect.Equal(t, len(sent(outlived, client)), 0)
}
