package transport

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sort"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

const (
	companyMin = 2
	// With two young requests, the node works on one while the client prepares the other.
	youngMax = 2
	// A stuck or distant request holds later calls back for no longer than this.
	linger        = 3 * time.Millisecond
	operationsMin = 4
	operationsMax = 128
	// A larger call goes alone, which keeps a full batch under 200 KiB.
	operationBytesMax = 1536
	pauseFirst        = 5 * time.Second
	// PauseMax is how long a refused batch keeps the combiner paused, or the keeper's batches small.
	PauseMax = 10 * time.Minute
	// ConnectionsMax bounds the open requests of the combiner, and those of the keeper.
	ConnectionsMax = 64
)

// combiner sends the first attempts of concurrent acquires and releases as one independent batch.
// docs/client-design.md has its rules and their reasons.
//
// A call enters, and gets a seat in the queue unless it must go alone. While fewer than youngMax
// requests are young, flush makes a request of the head of the queue. Each batch is sent by a
// goroutine of its own, which delivers the results to the seats. Each caller then reads its result
// as if it were the answer to a request of its own.
//
// Combining cannot change the outcome of a call, because the combiner never retries or withdraws.
// Whatever a batch leaves undecided, the call repeats alone with the same request id or token.
type combiner struct {
	*Transport
	// linger is the constant of that name, except in tests.
	linger time.Duration

	mu sync.Mutex
	// queue has the releases first, because others may be waiting for their locks.
	queue []*queuedCall
	young []*youngRequest
	// timer flushes the queue when the oldest young request stops being young.
	timer       *time.Timer
	openBatches int
	// callsInBatches counts the operations of the open batches.
	callsInBatches    int
	busy              map[string]busyLock
	pausedUntil       time.Time
	lastPause         time.Duration
	hasBatchSucceeded bool
}

// busyLock counts the calls under way for one lock. Only the first of them can have had a seat.
type busyLock struct {
	calls int
	first *queuedCall
}

// youngRequest is a request from the queue.
type youngRequest struct {
	until time.Time
	// unanswered counts the callers that have not picked up their answer. If the request ended with
	// its response instead, the first caller to wake would find room and send its next call alone,
	// just before all the others arrive.
	unanswered int
}

// queuedCall is the place of a call's first attempt: in the queue, and then in a batch or alone.
type queuedCall struct {
	call *call
	// callerErr returns an error once the caller has given up.
	callerErr func() error
	operation []byte
	timeout   time.Duration
	// ready is closed when the call may go alone, or when its batch has ended.
	ready chan struct{}
	// ended is closed when the first attempt is over.
	ended   chan struct{}
	request *youngRequest
	// batch is nil unless the seat is in a batch.
	batch *call
	// failure is that of the whole batch. It counts only if the result's Status is 0.
	failure error
	result  result
}

func newCombiner(t *Transport) *combiner {
	m := &combiner{Transport: t, linger: linger, busy: map[string]busyLock{}}
	m.timer = time.AfterFunc(0, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.flush()
	})
	return m
}

// newQueuedCall returns nil if the call itself or its lock rules a batch out.
func (m *combiner) newQueuedCall(ctx context.Context, c *call) *queuedCall {
	// A caller's trace hooks would not see a batch.
	if c.verb == "" || httptrace.ContextClientTrace(ctx) != nil || m.wasFoundHeld(c.lock) {
		return nil
	}
	q := &queuedCall{call: c, callerErr: ctx.Err, timeout: m.attemptTimeout(0, c.deadline)}
	q.ready, q.ended = make(chan struct{}), make(chan struct{})
	body, wait := c.body(false)
	const format = `{"op":"%s","timeout_ms":%d,%s`
	q.operation = fmt.Appendf(nil, format, c.verb, announced(ctx, wait, q.timeout), body[1:])
	if len(q.operation) > operationBytesMax {
		return nil
	}
	return q
}

// enter counts a call as under way until leave. It returns nil if the call must go alone.
func (m *combiner) enter(ctx context.Context, c *call) *queuedCall {
	q := m.newQueuedCall(ctx, c)
	m.mu.Lock()
	lock, isBusy := m.busy[c.lock]
	if q == nil || isBusy || len(m.busy)+1 < companyMin || time.Now().Before(m.pausedUntil) {
		m.busy[c.lock] = busyLock{calls: lock.calls + 1, first: lock.first}
		m.mu.Unlock()
		m.follow(ctx, c, lock.first)
		return nil
	}
	defer m.mu.Unlock()
	m.busy[c.lock] = busyLock{calls: 1, first: q}
	place := len(m.queue)
	if c.verb == api.Release {
		place = m.queuedReleases()
	}
	m.queue = slices.Insert(m.queue, place, q)
	m.flush()
	return q
}

func (m *combiner) leave(c *call) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if lock := m.busy[c.lock]; lock.calls > 1 {
		m.busy[c.lock] = busyLock{calls: lock.calls - 1, first: lock.first}
	} else {
		delete(m.busy, c.lock)
	}
}

// follow keeps a call from overtaking the first call for its lock, if that has had a seat.
func (m *combiner) follow(ctx context.Context, c *call, first *queuedCall) {
	if first == nil {
		return
	}
	m.mu.Lock()
	if m.dequeue(first) {
		first.goAlone()
	}
	m.mu.Unlock()
	if c.isAcquire && first.call.verb == api.Release {
		// An acquire that overtook the release would find its own client's lock still held.
		clock.Await(ctx, first.ended, m.linger)
	}
}

// attemptQueued makes the first attempt of a call that has a seat.
func (m *combiner) attemptQueued(ctx context.Context, q *queuedCall) error {
	defer close(q.ended)
	// Only the call's deadline may end this wait early, so that no retry overtakes an open batch.
	limit := max(time.Until(q.call.deadline), minAttempt) + readGrace
	if !clock.Await(ctx, q.ready, limit) || ctx.Err() != nil {
		m.finish(q)
		if q.batch != nil {
			q.call.delivery = api.Delivery{InDoubt: true, BatchEnded: q.ready}
		}
		return &api.NoAnswerError{Server: m.preferred().url, Cause: cmp.Or(ctx.Err(), errTimeout)}
	}
	if q.batch == nil {
		defer m.finish(q)
		return m.attemptAlone(ctx, q.call, 0)
	}
	isFinal, err := q.readResult()
	if q.result.Held || saysHeld(err) {
		m.markHeld(q.call.lock)
	}
	m.finish(q)
	if isFinal {
		return err
	}
	return m.attemptAlone(ctx, q.call, 0)
}

// finish gives a seat up, because its caller has its answer or no longer waits for one.
func (m *combiner) finish(q *queuedCall) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if q.request == nil {
		m.dequeue(q)
		return
	}
	if q.request.unanswered--; q.request.unanswered == 0 {
		m.flush()
	}
}

// dequeue reports whether the seat was in the queue. The caller has the mutex.
func (m *combiner) dequeue(q *queuedCall) bool {
	before := len(m.queue)
	m.queue = slices.DeleteFunc(m.queue, func(other *queuedCall) bool { return other == q })
	return len(m.queue) < before
}

// queuedReleases needs the mutex.
func (m *combiner) queuedReleases() int {
	return sort.Search(len(m.queue), func(i int) bool { return m.queue[i].call.isAcquire })
}

// flush sends as much of the queue as there is room for. The caller has the mutex.
func (m *combiner) flush() {
	now := time.Now()
	isOver := func(r *youngRequest) bool { return r.unanswered == 0 || !now.Before(r.until) }
	m.young = slices.DeleteFunc(m.young, isOver)
	for len(m.queue) > 0 {
		if len(m.young) >= youngMax && len(m.queue) < operationsMax {
			m.timer.Reset(m.young[0].until.Sub(now))
			return
		}
		// With unequal halves, the client and the node would wait for each other.
		half := (len(m.queue) + m.callsInBatches + 1) / 2
		count := min(len(m.queue), max(half, operationsMin), operationsMax)
		if m.openBatches >= ConnectionsMax {
			count = min(count, m.queuedReleases())
		}
		if count == 0 {
			return
		}
		m.start(slices.Clone(m.queue[:count]), now)
		m.queue = slices.Delete(m.queue, 0, count)
	}
}

// start makes one request of these seats. The caller has the mutex.
func (m *combiner) start(calls []*queuedCall, now time.Time) {
	request := &youngRequest{until: now.Add(m.linger), unanswered: len(calls)}
	m.young = append(m.young, request)
	if len(calls) == 1 {
		calls[0].request = request
		calls[0].goAlone()
		return
	}
	batch := &call{path: "/v1/batch", isBatch: true}
	for _, q := range calls {
		q.request, q.batch = request, batch
	}
	m.openBatches++
	m.callsInBatches += len(calls)
	go m.sendBatch(batch, calls)
}

// goAlone wakes the caller of a seat that has left the queue without a batch.
func (q *queuedCall) goAlone() { close(q.ready) }

// sendBatch makes the one attempt of a batch, with the longest time-out of its seats. The batch has
// no caller's context, so one caller's cancellation cannot end it for the others.
func (m *combiner) sendBatch(batch *call, calls []*queuedCall) {
	var timeout time.Duration
	operations := make([][]byte, len(calls))
	for i, q := range calls {
		operations[i] = q.operation
		timeout = max(timeout, q.timeout)
	}
	const format = `{"independent":true,"operations":[%s]}`
	batch.body = fixedBody(fmt.Appendf(nil, format, bytes.Join(operations, []byte(","))))
	batch.decode = func(data []byte) error { return shareResults(data, calls) }
	m.deliver(calls, m.attempt(context.Background(), batch, timeout))
}

// deliver learns from the outcome of a batch, and wakes its callers.
func (m *combiner) deliver(calls []*queuedCall, failure error) {
	m.mu.Lock()
	m.openBatches--
	m.callsInBatches -= len(calls)
	switch {
	case calls[0].result.Status != 0:
		m.hasBatchSucceeded = true
	case errors.Is(failure, api.ErrRouteRefused):
		m.pause(PauseMax)
	case !m.hasBatchSucceeded && time.Now().After(m.pausedUntil):
		// A gateway may fail every batch in a way that looks like an outage.
		m.pause(min(max(2*m.lastPause, pauseFirst), PauseMax))
	}
	m.flush()
	m.mu.Unlock()
	for _, q := range calls {
		q.failure = failure
		close(q.ready)
	}
}

// pause lets the queued calls and all later ones go alone. The caller has the mutex.
func (m *combiner) pause(span time.Duration) {
	m.pausedUntil, m.lastPause = time.Now().Add(span), span
	for _, q := range m.queue {
		q.goAlone()
	}
	m.queue = nil
}

// shareResults gives each seat its result. If a result shows that the server is failing, it returns
// that failure, so that the transport judges the server once for the whole batch.
func shareResults(data []byte, calls []*queuedCall) (serverFailure error) {
	results, err := decodeBatch(data, len(calls))
	if err != nil || results[0].Status == 0 {
		return api.ErrRouteRefused
	}
	for i, result := range results {
		calls[i].result = result
		// A caller's short deadline can cause outcome_unknown, which says nothing about the server.
		if result.Problem == nil || calls[i].callerErr() != nil {
			continue
		}
		if failure := decodeFailure(result.Problem, result.Status); isServerFailure(failure) {
			serverFailure = failure
		}
	}
	return serverFailure
}

// readResult returns the outcome of the call's first attempt, unless the call must go alone.
func (q *queuedCall) readResult() (isFinal bool, err error) {
	c := q.call
	c.server, c.credential, c.delivery = q.batch.server, q.batch.credential, q.batch.delivery
	switch q.result.Status {
	case 0:
		// A node that is full or stopping refuses batches, and still serves single releases.
		mayPassAlone := !c.isAcquire || errors.Is(q.failure, api.ErrRouteRefused)
		return q.failure != nil && !mayPassAlone && !errors.Is(q.failure, errStale), q.failure
	case http.StatusTemporaryRedirect:
		c.delivery.InDoubt = false
		return false, nil
	}
	err = q.result.read(c.check)
	_, isProblem := api.AsProblem(err)
	if err != nil && !isProblem {
		c.delivery.InDoubt = true
		return true, &api.NoAnswerError{Server: c.server.url, Cause: err}
	}
	c.delivery.InDoubt = q.result.Status >= http.StatusInternalServerError
	return true, err
}
