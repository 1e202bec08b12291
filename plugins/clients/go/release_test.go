package leasehold_test

import (
	"context"
	"net/http"
	"testing"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

var notFound = answer(http.StatusNotFound, "<h1>Not Found</h1>")

func TestAReleaseIsRepeatedWithOneWarning(t *testing.T) {
	t.Parallel()
	node, client, lines := startLogged(t)
	node.next(releasePath, notFound, notFound)
	expect.NoError(t, client.Do(ctx, "a", once, nothing))
	expect.NoError(t, client.Close(ctx))
	expect.Equal(t, len(node.seen(releasePath)), 3)
	for _, part := range []string{"are failing", "releasing a lock failed", "is back"} {
		expect.Contains(t, expect.Receive(t, lines), part)
	}
	expect.Equal(t, len(lines), 0)
}

func TestAReleaseAtAWrongRouteIsNoLossAndIsRepeated(t *testing.T) {
	t.Parallel()
	node, client := start(t)
	node.next(releasePath, noSuchRoute, noSuchRoute)
	expect.NoError(t, client.Do(ctx, "a", once, nothing))
	expect.NoError(t, client.Close(ctx))
	expect.Equal(t, len(node.seen(releasePath)), 3)
}

func TestCloseTellsWhetherARepeatHasFreedTheLock(t *testing.T) {
	for isFreed, last := range map[bool]http.HandlerFunc{
		true:  problem(410, "grant_ended", 0),
		false: problem(403, "forbidden", 0),
	} {
		node, client := start(t)
		node.next(releasePath, notFound, last)
		guard := acquire(t, client, "a", once)
		closed := inBackground(func() error { return client.Close(ctx) })
		expect.Receive(t, guard.Context(ctx).Done())
		expect.Is(t, guard.Release(), leasehold.ErrLost)
		expect.Equal(t, expect.Receive(t, closed) == nil, isFreed)
	}
}

func TestACleanUpIsNotRepeatedAtAWrongAddress(t *testing.T) {
	node, client := start(t)
	node.next(acquirePath, notFound)
	node.next(withdrawPath, notFound)
	node.next(cancelPath, notFound)
	expect.Is(t, client.Do(ctx, "a", once, nothing), leasehold.ErrUnavailable)
	expect.NoError(t, client.Close(ctx))
	expect.Equal(t, len(node.seen(withdrawPath)), 1)
}

func TestARepeatedCleanUpDoesNotRenewTheGrantThatItHasFound(t *testing.T) {
	node, client := start(t)
	caller, cancel := context.WithCancel(ctx)
	node.next(acquirePath, interrupt(cancel))
	node.next(withdrawPath, noSuchRoute)
	node.next(releasePath, notFound)
	expect.Is(t, client.Do(caller, "a", once, nothing), context.Canceled)
	expect.NoError(t, client.Close(ctx))
	expect.Equal(t, len(node.seen(acquirePath)), 2)
	expect.Equal(t, len(node.seen(releasePath)), 2)
}
