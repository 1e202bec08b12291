package leasehold_test

import (
	"testing"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

func withPermits(n int) leasehold.Options {
	return leasehold.Options{Permits: leasehold.Permits(n)}
}

func TestAPermitHasTheLowestFreeSlot(t *testing.T) {
	var fake leaseholdtest.Fake
	client := fake.Client()
	expect.Equal(t, acquire(t, client, "a", leasehold.Options{Shared: true}).Slot(), -1)
	first := acquire(t, client, "a", withPermits(3))
	expect.Equal(t, acquire(t, client, "a", withPermits(3)).Slot(), 1)
	expect.Is(t, client.Do(ctx, "a", withPermits(3), nothing), leasehold.ErrNotAcquired)

	nested := withPermits(1)
	nested.Wait = expect.Timeout
	nested.Holding = []*leasehold.Guard{first}
	err := client.Do(ctx, "a", nested, nothing)
	expect.Equal(t, expect.As[*leasehold.Error](t, err).Code, "would_deadlock")

	expect.NoError(t, first.Release())
	expect.Equal(t, acquire(t, client, "a", withPermits(3)).Slot(), 0)
}

func TestASemaphoreNeverLosesItsLimit(t *testing.T) {
	_, client := start(t)
	for _, permits := range []int{-1, 0, 1025} {
		expect.Is(t, client.Do(ctx, "a", withPermits(permits), nothing), leasehold.ErrInvalid)
	}
	// This node's grants have no slot.
	expect.Is(t, client.Do(ctx, "a", withPermits(2), nothing), leasehold.ErrUnavailable)
}
