package transport

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

const (
	// Calls queue up while this many requests are young. With more, the batches would be smaller.
	maxYoung = 2
	// A request is young until it is answered or this old, so a stuck one holds up others no longer.
	defaultLinger = 3 * time.Millisecond
	maxRiders     = 128
	// A larger call goes alone, which keeps a full batch under 200 KiB.
	maxOperationBytes = 1536
	// A service that refuses a batch counts each lock in it, so a trial batch is small.
	trialRiders       = 2
	pauseAfterRefusal = 10 * time.Minute
	// A gateway may refuse batches with what looks like an outage, so failed trials back off too.
	firstTrialPause = 5 * time.Second
	// Calls for a lock that was found held go alone for this long, because no batch waits for a lock.
	heldFor = time.Second
	maxHeld = 1024
)

// combiner sends the first attempts of concurrent acquires and releases as one independent batch.
// It never retries or withdraws: both remain with each call.
type combiner struct {
	*Transport
	linger time.Duration

	mu    sync.Mutex
	queue []*rider
	// young has the times at which the latest open requests stop being young, in order.
	young []time.Time
	// timer flushes the queue at the first of those times.
	timer *time.Timer
	// byLock has all first attempts under way, including those that go alone.
	byLock    map[string][]*rider
	heldUntil map[string]time.Time
	// pausedUntil also keeps further batches back while a trial batch is open.
	pausedUntil time.Time
	// isProven is set once a batch has succeeded, and cleared by a refusal.
	isProven bool
	// trialPause followed the last trial. It doubles with each one that fails.
	trialPause time.Duration
}

// rider is the first attempt of a call.
type rider struct {
	call *call
	// callerErr returns an error once the caller has given up.
	callerErr func() error
	// operation is nil if the call must go alone.
	operation []byte
	timeout   time.Duration
	// ready is closed when the call may go alone or its batch has ended, and ended when it returns.
	ready, ended chan struct{}
	isInBatch    bool
	// youngUntil is set if the call leaves the queue alone.
	youngUntil time.Time

	// The batch fills in the rest. failure is that of the whole batch.
	delivery api.Delivery
	failure  error
	result   result
}

// result is the service's answer to one operation. Its Status is 0 if there is none.
type result struct {
	Status                   int
	Held                     bool
	Grant, Released, Problem json.RawMessage
}

func newCombiner(t *Transport) *combiner {
	m := &combiner{Transport: t, linger: defaultLinger, byLock: map[string][]*rider{}}
	m.heldUntil = map[string]time.Time{}
	m.timer = time.AfterFunc(0, func() { m.makeRoom(time.Time{}) })
	return m
}

// attemptFirst makes the first attempt of an acquire or a release, in a batch or alone.
func (m *combiner) attemptFirst(ctx context.Context, c *call, deadline time.Time) (err error) {
	r := newRider(ctx, c, m.attemptTimeout(0, deadline))
	if first := m.enter(r); first != r && first.operation != nil && first.call.verb == api.Release {
		// A try that overtook the release would find the lock held.
		_ = await(ctx, first.ended, m.linger)
	}
	// Only the call's deadline may end this wait early, so that no retry overtakes an open batch.
	gaveUp := await(ctx, r.ready, max(time.Until(deadline), minAttempt)+readGrace)
	defer func() { m.leave(r, gaveUp != nil, err) }()
	if gaveUp == nil && r.isInBatch {
		if isFinal, err := r.readResult(); isFinal {
			return err
		}
	}
	if cause := cmp.Or(gaveUp, ctx.Err()); cause != nil {
		return &api.NoAnswerError{Server: m.preferred().url, Cause: cause}
	}
	return m.attempt(ctx, m.preferred(), c, m.credential.current(), m.attemptTimeout(0, deadline))
}

func newRider(ctx context.Context, c *call, timeout time.Duration) *rider {
	r := &rider{call: c, callerErr: ctx.Err, timeout: timeout}
	r.ready, r.ended = make(chan struct{}), make(chan struct{})
	// A caller's trace hooks would not see a batch.
	if c.verb != "" && httptrace.ContextClientTrace(ctx) == nil {
		request, wait := c.body()
		body, _ := json.Marshal(request) // Strings and integers cannot fail.
		const format = `{"op":"%s","timeout_ms":%d,%s`
		r.operation = fmt.Appendf(nil, format, c.verb, announced(ctx, wait, timeout), body[1:])
	}
	return r
}

func await(ctx context.Context, event <-chan struct{}, limit time.Duration) error {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-event:
		return nil
	case <-timer.C:
		return errTimeout
	case <-ctx.Done():
		return ctx.Err()
	}
}

// enter queues a call or lets it go alone. It returns the oldest call for the same lock.
func (m *combiner) enter(r *rider) (first *rider) {
	m.mu.Lock()
	defer m.mu.Unlock()
	lock := r.call.lock
	m.byLock[lock] = append(m.byLock[lock], r)
	first = m.byLock[lock][0]
	// A release that has a waiter in this client is never the first, so no hand-over lingers.
	isContended := first != r || time.Now().Before(m.heldUntil[lock])
	if !isContended && r.operation != nil && len(r.operation) <= maxOperationBytes {
		m.queue = append(m.queue, r)
		m.flush()
		return first
	}
	r.operation = nil
	for slices.Contains(m.queue, first) {
		m.dispatch()
	}
	close(r.ready)
	return first
}

// leave ends an attempt. If the call has given up on a batch, it tells the caller's clean-up.
func (m *combiner) leave(r *rider, hasGivenUp bool, err error) {
	m.mu.Lock()
	close(r.ended)
	lock := r.call.lock
	isThis := func(other *rider) bool { return other == r }
	m.queue = slices.DeleteFunc(m.queue, isThis)
	m.byLock[lock] = slices.DeleteFunc(m.byLock[lock], isThis)
	if len(m.byLock[lock]) == 0 {
		delete(m.byLock, lock)
	}
	problem, ok := api.AsProblem(err)
	isRefusedAsHeld := ok && (problem.Code == api.CodeHeld || problem.Code == api.CodeWaitTimeout)
	if hasGivenUp && r.isInBatch {
		r.call.delivery = api.Delivery{InDoubt: true, BatchEnded: r.ready}
	} else if isRefusedAsHeld || r.result.Held {
		m.heldUntil[lock] = time.Now().Add(heldFor)
	}
	if len(m.heldUntil) > maxHeld {
		clear(m.heldUntil)
	}
	m.mu.Unlock()
	m.makeRoom(r.youngUntil)
}

// makeRoom stops counting the request that is young until that time, and flushes the queue.
func (m *combiner) makeRoom(youngUntil time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.young = slices.DeleteFunc(m.young, youngUntil.Equal)
	m.flush()
}

// flush sends what there is room for. During a pause, queueing would gain nothing.
// The caller has the mutex.
func (m *combiner) flush() {
	for len(m.queue) > 0 {
		isFull := len(m.young) == maxYoung && time.Now().Before(m.young[0])
		if isFull && time.Now().After(m.pausedUntil) {
			m.timer.Reset(time.Until(m.young[0]))
			return
		}
		m.dispatch()
	}
}

// dispatch makes one request of the head of the queue. The caller has the mutex.
func (m *combiner) dispatch() {
	youngUntil := time.Now().Add(m.linger)
	m.young = append(m.young[max(len(m.young)+1-maxYoung, 0):], youngUntil)
	if len(m.queue) == 1 || time.Now().Before(m.pausedUntil) {
		m.queue[0].youngUntil = youngUntil
		close(m.queue[0].ready)
		m.queue = m.queue[1:]
		return
	}
	count := min(len(m.queue), maxRiders)
	if !m.isProven {
		count = trialRiders
		m.pausedUntil = time.Now().Add(pauseAfterRefusal)
	}
	for _, r := range m.queue[:count] {
		r.isInBatch = true
	}
	go m.send(slices.Clone(m.queue[:count]), youngUntil, !m.isProven)
	m.queue = m.queue[count:]
}

// send makes the one attempt of a batch, which belongs to no caller's context.
func (m *combiner) send(riders []*rider, youngUntil time.Time, isTrial bool) {
	c, timeout := newBatchCall(riders)
	err := m.attempt(context.Background(), m.preferred(), c, m.credential.current(), timeout)
	hasResults := err == nil || riders[0].result.Status != 0
	m.mu.Lock()
	switch {
	case errors.Is(err, api.ErrUnknownRoute):
		m.isProven, m.pausedUntil = false, time.Now().Add(pauseAfterRefusal)
	case isTrial && hasResults:
		m.isProven, m.pausedUntil, m.trialPause = true, time.Now(), 0
	case isTrial:
		m.trialPause = min(max(2*m.trialPause, firstTrialPause), pauseAfterRefusal)
		m.pausedUntil = time.Now().Add(m.trialPause)
	}
	m.mu.Unlock()
	m.makeRoom(youngUntil)
	for _, r := range riders {
		r.delivery = c.delivery
		r.failure = err
		close(r.ready)
	}
}

// newBatchCall sorts the releases first. The batch lasts as long as its most patient attempt.
func newBatchCall(riders []*rider) (c *call, timeout time.Duration) {
	releasesFirst := func(a, b *rider) int { return cmp.Compare(b.call.verb, a.call.verb) }
	slices.SortStableFunc(riders, releasesFirst)
	operations := make([]json.RawMessage, len(riders))
	for i, r := range riders {
		operations[i] = r.operation
		timeout = max(timeout, r.timeout)
	}
	body := map[string]any{"independent": true, "operations": operations}
	decode := func(data []byte) error { return shareResults(data, riders) }
	return &call{path: "/v1/batch", body: fixedBody(body), decode: decode, isShared: true}, timeout
}

// shareResults gives each rider its result. If one shows that the server is failing, it returns
// that failure, so that the server is judged once.
func shareResults(data []byte, riders []*rider) (serverFailure error) {
	var answer struct{ Results []result }
	if json.Unmarshal(data, &answer) != nil || len(answer.Results) != len(riders) {
		return api.ErrUnknownRoute
	}
	for i, result := range answer.Results {
		riders[i].result = result
		// A caller's short deadline can cause outcome_unknown, which says nothing about the server.
		if result.Problem == nil || riders[i].callerErr() != nil {
			continue
		}
		if failure := decodeFailure(result.Problem, result.Status); isServerFailure(failure) {
			serverFailure = failure
		}
	}
	return serverFailure
}

// readResult returns the answer that the call would have got alone. If that is not final, the call
// goes on alone.
func (r *rider) readResult() (isFinal bool, err error) {
	c := r.call
	c.delivery = r.delivery
	if r.result.Status == 0 && r.failure != nil {
		// A node may admit a single release while it refuses batches.
		goesAlone := c.verb == api.Release || errors.Is(r.failure, api.ErrUnknownRoute)
		return !goesAlone && !errors.Is(r.failure, errStale), r.failure
	}
	if r.result.Status == http.StatusOK {
		err = c.decode(slices.Concat(r.result.Grant, r.result.Released))
	} else {
		err = decodeFailure(r.result.Problem, r.result.Status)
	}
	_, isRefused := api.AsProblem(err)
	isFinal = err == nil || isRefused
	isUnreadable := !isFinal && r.result.Status != http.StatusTemporaryRedirect
	c.delivery.InDoubt = isUnreadable || r.result.Status >= http.StatusInternalServerError
	return isFinal, err
}
