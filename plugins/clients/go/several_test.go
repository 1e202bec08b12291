package leasehold_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

func TestSeveralLocksAreSortedDeclaredAndAllReleased(t *testing.T) {
	n, client := start(t)
	held, err := client.AcquireAll(ctx, []string{"😀", "～", "a", "～"}, patient)
	expect.NoError(t, err)
	expect.Equal(t, fmt.Sprint(n.seen(acquirePath)[2].Holding), "[{a 1} {～ 2}]")
	guard, err := held.Guard("😀")
	expect.NoError(t, err)
	expect.Equal(t, guard.Token(), 3)
	_, err = held.Guard("b")
	expect.Is(t, err, leasehold.ErrInvalid)

	n.next(releasePath, problem(410, "grant_ended", 0))
	expect.Is(t, held.Release(), leasehold.ErrLost)
	expect.Equal(t, len(n.seen(releasePath)), 3)
}

func TestABadListSendsNothing(t *testing.T) {
	n, client := start(t)
	tooMany := strings.Split("abcdefghijklmnopq", "")
	for _, names := range [][]string{nil, {"a", ""}, {"a", "\xff"}, tooMany} {
		_, err := client.AcquireAll(ctx, names, once)
		expect.Is(t, err, leasehold.ErrInvalid)
	}
	_, err := client.AcquireAll(ctx, []string{"a"}, withPermits(2))
	expect.Is(t, err, leasehold.ErrInvalid)
	expect.Equal(t, len(n.seen(acquirePath)), 0)
}

func TestAnEndedWaitFreesTheEarlierLocks(t *testing.T) {
	for _, want := range []error{leasehold.ErrLost, leasehold.ErrUnavailable, context.Canceled} {
		var fake leaseholdtest.Fake
		acquire(t, fake.Client(), "c", once)
		client := fake.Client()
		waiting, cancel := context.WithCancel(ctx)
		t.Cleanup(cancel)
		result := inBackground(func() error {
			_, err := client.AcquireAll(waiting, []string{"a", "b", "c"}, patient)
			return err
		})
		expect.Eventually(t, func() bool { return fake.Waiting("c") == 1 })
		switch want {
		case leasehold.ErrLost:
			fake.Lose("a")
		case leasehold.ErrUnavailable:
			expect.NoError(t, client.Close(ctx))
		default:
			cancel()
		}
		expect.Is(t, expect.Receive(t, result), want)
		expect.Eventually(t, func() bool { return len(fake.Held()) == 1 })
	}
}

func TestOneLossStopsTheTaskOfSeveralLocks(t *testing.T) {
	var fake leaseholdtest.Fake
	client := fake.Client()
	task := func(ctx context.Context, _ *leasehold.Guards) error {
		expect.Is(t, client.Do(ctx, "a", patient, nothing), leasehold.ErrNotAcquired)
		done := ctx.Done()
		fake.Lose("b")
		expect.Receive(t, done)
		expect.Equal(t, len(fake.Held()), 1)
		return nil
	}
	expect.Is(t, client.DoAll(ctx, []string{"a", "b"}, once, task), leasehold.ErrLost)
	expect.Equal(t, len(fake.Held()), 0)
}
