package leasehold_test

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

func TestZeroValuesDoNotPanic(t *testing.T) {
	var guard leasehold.Guard
	expect.Is(t, guard.Check(), leasehold.ErrLost)
	expect.Equal(t, guard.State(), leasehold.Lost)
	expect.Equal(t, guard.Remaining(), 0)
	expect.Is(t, context.Cause(new(leasehold.Guard).Context(ctx)), leasehold.ErrLost)
	expect.Is(t, guard.Release(), leasehold.ErrLost)
	expect.Equal(t, new(leasehold.Error).Error(), "unknown error")
	expect.Is(t, new(leasehold.Client).Do(ctx, "a", once, nothing), leasehold.ErrInvalid)
}

func TestAGuardLetsGoOfAContextThatHasEnded(t *testing.T) {
	type key struct{}
	_, client := start(t)
	guard := acquire(t, client, "a", once)
	var isCollected atomic.Bool
	payload := new([1024]byte)
	runtime.SetFinalizer(payload, func(*[1024]byte) { isCollected.Store(true) })
	request, cancel := context.WithCancel(context.WithValue(ctx, key{}, payload))
	guard.Context(request)
	cancel()
	expect.Eventually(t, func() bool {
		runtime.GC()
		return isCollected.Load()
	})
	expect.NoError(t, guard.Release())
}

func TestMaxHoldEndsTheContextsAndFreesTheLockOfWorkThatHangs(t *testing.T) {
	t.Parallel()
	node, client := start(t)
	guard := acquire(t, client, "a", leasehold.Options{TTL: time.Hour, MaxHold: 50 * time.Millisecond})
	derived, cancel := context.WithCancel(guard.Context(guard.Context(ctx)))
	defer cancel()
	expect.Receive(t, derived.Done())
	expect.Is(t, context.Cause(derived), leasehold.ErrLost)
	expect.Eventually(t, func() bool { return len(node.seen(releasePath)) > 0 })
	expect.Equal(t, node.seen(releasePath)[0].header.Get(outcomeHeader), "")
}

func TestATaskMayReleaseWithItsOwnContext(t *testing.T) {
	node, client := start(t)
	task := func(ctx context.Context, guard *leasehold.Guard) error {
		return guard.ReleaseContext(ctx)
	}
	expect.NoError(t, client.Do(ctx, "a", once, task))
	expect.Equal(t, len(node.seen(releasePath)), 1)
}
