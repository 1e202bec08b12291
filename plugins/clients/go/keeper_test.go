package leasehold

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"testing"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/renewal"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

const testTTL = 30 * time.Hour

// keeperRig is a service that shows the keeper's requests, and lets the test answer them.
type keeperRig struct {
	api.Service
	t        *testing.T
	client   *Client
	requests chan keptRequest
}

type keptRequest struct {
	ctx    context.Context
	size   int
	limits api.Limits
	// answer takes nil to renew all locks.
	answer chan error
}

func newKeeperRig(t *testing.T) *keeperRig {
	r := &keeperRig{t: t, requests: make(chan keptRequest, 2000)}
	r.client = newClient(r, Config{Logger: slog.New(slog.NewTextHandler(io.Discard, nil))})
	t.Cleanup(func() {
		r.client.keeper.shutDown()
		r.client.keeper.abandon()
	})
	return r
}

func (r *keeperRig) Keep(
	ctx context.Context, operations []api.Operation, limits api.Limits,
) ([]api.Result, error) {
	request := keptRequest{ctx, len(operations), limits, make(chan error, 1)}
	r.requests <- request
	results := make([]api.Result, len(operations))
	for i := range results {
		results[i] = api.Result{ValidFor: api.ToMillis(testTTL), SentAt: clock.Now()}
	}
	select {
	case err := <-request.answer:
		return results, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// hold adds locks with that much validity. None is sent before all are there.
func (r *keeperRig) hold(count int, validity time.Duration) (guards []*Guard) {
	k := r.client.keeper
	k.update(func() { k.open += transport.ConnectionsMax })
	now := clock.Now()
	for range count {
		g := &Guard{client: r.client}
		g.renewal = renewal.New(now, now, validity, renewal.Terms{TTL: testTTL})
		k.add(g)
		guards = append(guards, g)
	}
	k.update(func() { k.open -= transport.ConnectionsMax })
	return guards
}

// next returns that many requests, the largest first.
func (r *keeperRig) next(count int) (requests []keptRequest) {
	r.t.Helper()
	for range count {
		requests = append(requests, expect.Receive(r.t, r.requests))
	}
	slices.SortFunc(requests, func(a, b keptRequest) int { return b.size - a.size })
	return requests
}

func (r *keeperRig) expectOpen(batches, fallbacks int) {
	r.t.Helper()
	var open [2]int
	k := r.client.keeper
	k.update(func() { open = [2]int{k.open, k.openFallbacks} })
	expect.Equal(r.t, open, [2]int{batches, fallbacks})
}

func TestUnansweredRenewalsAreBoundedAndEndWithTheLocks(t *testing.T) {
	r := newKeeperRig(t)
	r.hold(1000, 19*time.Hour)
	var open []context.Context
	for range overdueMax + 4 {
		request := r.next(1)[0]
		request.limits.OnOverdue(io.EOF)
		open = append(open, request.ctx)
	}
	hasEnded := func(ctx context.Context) bool { return ctx.Err() != nil }
	expect.Equal(t, slices.IndexFunc(open[4:], hasEnded), -1)
	expect.Equal(t, len(slices.DeleteFunc(slices.Clone(open), hasEnded)), overdueMax)
	r.client.keeper.shutDown()
	r.client.keeper.abandon()
	expect.Equal(t, len(slices.DeleteFunc(open, hasEnded)), 0)
}

func TestARefusedBatchIsQuarteredUntilEachRenewalGoesAlone(t *testing.T) {
	r := newKeeperRig(t)
	guards := r.hold(16, 19*time.Hour)
	whole := r.next(1)[0]
	expect.Equal(t, whole.size, 16)
	whole.answer <- api.ErrRouteRefused
	for _, quarter := range r.next(4) {
		expect.Equal(t, quarter.size, 4)
		quarter.answer <- api.ErrRouteRefused
	}
	expect.Equal(t, r.next(16)[0].size, 1)
	expect.Equal(t, guards[0].State(), Held)

	r.hold(100, 19*time.Hour)
	r.expectOpen(transport.ConnectionsMax, 0)
	r.next(transport.ConnectionsMax - 16)
	k := r.client.keeper
	k.update(func() { k.now, k.open = k.now+transport.PauseMax, 0 })
	expect.Equal(t, r.next(1)[0].size, 116-transport.ConnectionsMax)
}

func TestLocksThatRunShortWithoutAnAnswerGoAloneBesideTheBatches(t *testing.T) {
	r := newKeeperRig(t)
	r.hold(100, 14*time.Hour)
	r.next(1)[0].answer <- io.EOF
	requests := r.next(transport.ConnectionsMax + 1)
	expect.Equal(t, requests[0].size, 100-transport.ConnectionsMax)
	r.expectOpen(1, transport.ConnectionsMax)
}

func TestTheLockWhoseValidityEndsFirstGoesFirst(t *testing.T) {
	r := newKeeperRig(t)
	r.hold(renewalsOpenMax+batchMax, 19*time.Hour)
	open := r.next(renewalsOpenMax / batchMax)
	urgent := r.hold(1, time.Hour)[0]
	r.expectOpen(len(open), 0)
	open[0].answer <- nil
	r.next(1)[0].answer <- nil
	expect.Eventually(t, func() bool { return urgent.Remaining() > time.Hour })
}

func TestLocksThatAreDueSoonJoinARequest(t *testing.T) {
	r := newKeeperRig(t)
	r.hold(2, 22*time.Hour)
	r.hold(4, 24*time.Hour)
	r.expectOpen(0, 0)
	r.hold(1, 19*time.Hour)
	expect.Equal(t, r.next(1)[0].size, 3)
}

func TestTheKeeperDoesNotTouchALockThatIsNotDue(t *testing.T) {
	r := newKeeperRig(t)
	// The keeper looks at the head of its heap, to see whether that lock may join a request.
	r.hold(1, 25*time.Hour)
	resting := r.hold(1, testTTL)[0]
	resting.mu.Lock()
	defer resting.mu.Unlock()
	held := make(chan *Guard)
	go func() { held <- r.hold(1, 19*time.Hour)[0] }()
	due := expect.Receive(t, held)
	r.next(1)[0].answer <- nil
	expect.Eventually(t, func() bool { return due.Remaining() > 19*time.Hour })
}

func TestAJumpOfTheWallClockBringsALockUp(t *testing.T) {
	r := newKeeperRig(t)
	g := r.hold(1, testTTL)[0]
	// To move the earlier readings back is the same as to move the clock forward.
	now, before := clock.Now(), clock.Now()
	before.Wall -= testTTL
	g.renewal = renewal.New(before, before, testTTL, renewal.Terms{TTL: testTTL})
	k := r.client.keeper
	k.update(func() { k.readAt.Wall = now.Wall - testTTL })
	k.alarm.Ring()
	expect.Is(t, g.err, renewal.ErrClockJumped)
}

func TestALockThatHasEndedLeavesNothingInTheKeeper(t *testing.T) {
	r := newKeeperRig(t)
	for _, g := range r.hold(renewalsOpenMax+10, 19*time.Hour) {
		g.lose(api.ReleasedByToken())
	}
	k := r.client.keeper
	expect.Equal(t, len(k.timers)+len(k.due)+len(k.byGrant), 0)
}
