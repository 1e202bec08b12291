// The combiner, which sends concurrent acquires and releases as one request. A request costs the
// client and the node more than the lock operation in it does. docs/client-design.md has the rules
// and their reasons.
//
// A call is one acquire or release of the application. A batch is the one request that carries
// several calls, and the service handles each of them independently. A call goes alone if it is
// sent as a request of its own. A request from the combiner's queue is young until it is answered,
// or until it has been in flight for 3 ms (the constant linger).
//
// A call joins the queue only if other locks have calls under way too. The queue is flushed while
// fewer than youngMax requests are young, so calls gather into batches while the node is busy, and
// a stuck request delays them only briefly. Each batch is sent by a goroutine of its own, which
// hands the results to the callers.
//
// Combining cannot change the outcome of a call, because only its first attempt goes through the
// queue, and the combiner never retries or withdraws. If a batch brings no final answer for a call,
// the call is repeated alone with the same request id or token. If a gateway refuses batches, the
// combiner pauses, which means that all calls go alone for a while.

package transport

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"runtime"
	"slices"
	"sort"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

const (
	// A call is queued only if at least companyMin locks have calls under way, counting its own. With
	// fewer there is nothing to combine it with.
	companyMin = 2
	// With two young requests, the node works on one while the client prepares the other.
	youngMax = 2
	// linger is the longest that a stuck or distant request, or a goroutine that waits for the CPU,
	// holds later calls back.
	linger = 3 * time.Millisecond
	// A request takes at most half of the calls that are queued or in batches, so that the node works
	// on one half while the client works on the other. But it may always take operationsMin, and
	// never takes more than operationsMax.
	operationsMin = 4
	operationsMax = 128
	// A call whose JSON is larger goes alone. That keeps a full batch under 200 KiB, for gateways
	// that limit the size of a body.
	operationBytesMax = 1536
	// pauseFirst is the first pause after a failed batch, as long as no batch has ever succeeded.
	// Each further failure doubles the pause.
	pauseFirst = 5 * time.Second
	// PauseMax is how long the combiner pauses after a refused batch. The keeper, which renews the
	// locks, keeps its own batches small for the same time.
	PauseMax = 10 * time.Minute
	// ConnectionsMax bounds the open requests of the combiner, and separately those of the keeper.
	ConnectionsMax = 64
)

// combiner has the queue of calls, and tracks the requests that were made from it. The transport
// calls enter, attemptQueued (if enter has queued the call) and leave for each call.
type combiner struct {
	*Transport
	// linger is the constant of that name, except in tests.
	linger time.Duration

	mu sync.Mutex
	// queue has the releases before the acquires, because other clients may be waiting for the locks
	// that are to be released.
	queue []*queuedCall
	// young has the oldest request first.
	young []*youngRequest
	// lastAnswered is the latest batch that has ended. The queue waits until that batch's callers
	// have woken, because they are about to make their next calls.
	lastAnswered *youngRequest
	// isFlushPlanned makes the queue wait too, for the goroutine that planFlush has started.
	isFlushPlanned bool
	// gatherUntil limits those two waits together. It is zero while the queue waits for neither.
	gatherUntil time.Time
	// timer flushes the queue when it has waited for as long as it may.
	timer       *time.Timer
	openBatches int
	// callsInBatches counts the operations of the open batches.
	callsInBatches int
	// busy has an entry for each lock with a call under way, whether queued or not.
	busy              map[string]busyLock
	pausedUntil       time.Time
	lastPause         time.Duration
	hasBatchSucceeded bool
}

// busyLock counts the calls under way for one lock. Only the first of them can be queued, so that
// no batch reorders the calls for a lock. first is nil if that call went alone at once.
type busyLock struct {
	calls int
	first *queuedCall
}

// youngRequest is a request that was made from the queue: a batch, or a single call that goes
// alone.
type youngRequest struct {
	until time.Time
	// unanswered counts the callers that have not yet picked up their result, and the request is
	// young until all have. If it stopped being young when its response arrives, the first caller to
	// wake could send its next call alone, just before the next calls of all the others arrive.
	unanswered int
}

// queuedCall is the first attempt of a call. It waits in the queue, and is then either put into a
// batch or told to go alone.
type queuedCall struct {
	call *call
	// callerErr returns an error once the caller has given up.
	callerErr func() error
	// operation is the JSON of the call as an element of a batch.
	operation []byte
	timeout   time.Duration
	// ready is closed when the call may go alone, or when its batch has ended.
	ready chan struct{}
	// ended is closed when the first attempt is over.
	ended chan struct{}
	// request is nil unless flush has made a request for the call.
	request *youngRequest
	// batch is nil unless the call was put into a batch.
	batch *call
	// failure is the error of the whole batch. It counts only if the call has got no result, which
	// leaves result.Status at 0.
	failure error
	result  result
}

func newCombiner(t *Transport) *combiner {
	m := &combiner{Transport: t, linger: linger, busy: map[string]busyLock{}}
	m.lastAnswered = &youngRequest{}
	m.timer = time.AfterFunc(0, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.flush()
	})
	return m
}

// enter counts a call as under way until leave, and queues it if it may join a batch. It returns
// nil if the call must go alone.
func (m *combiner) enter(ctx context.Context, c *call) *queuedCall {
	m.mu.Lock()
	lock, isBusy := m.busy[c.lock]
	if !isBusy && len(m.busy)+1 >= companyMin && !time.Now().Before(m.pausedUntil) {
		lock.first = m.enqueue(ctx, c)
	} else if isBusy && m.dequeue(lock.first) {
		// This call must not overtake the first call for its lock.
		lock.first.goAlone()
	}
	m.busy[c.lock] = busyLock{calls: lock.calls + 1, first: lock.first}
	m.mu.Unlock()
	if !isBusy {
		return lock.first
	}
	if c.isAcquire && lock.first != nil && lock.first.call.verb == api.Release {
		// An acquire that overtook the release would find its own client's lock still held.
		clock.Await(ctx, lock.first.ended, m.linger)
	}
	return nil
}

// enqueue puts the call into the queue. It returns nil if the call cannot be batched, is traced or
// too large, or if the service has lately reported its lock as held. No acquire waits inside a
// batch, and the release of a lock that others want must not be delayed. The caller has the mutex.
func (m *combiner) enqueue(ctx context.Context, c *call) *queuedCall {
	// The hooks of a caller's httptrace would not be called for a batch.
	if c.verb == "" || httptrace.ContextClientTrace(ctx) != nil || m.wasFoundHeld(c.lock) {
		return nil
	}
	q := &queuedCall{call: c, callerErr: ctx.Err, timeout: m.attemptTimeout(0, c.deadline)}
	q.ready, q.ended = make(chan struct{}), make(chan struct{})
	body, wait := c.body(false)
	const format = `{"op":"%s","timeout_ms":%d,%s`
	// The body is a JSON object. Without its opening brace, its fields follow the two of the batch.
	q.operation = fmt.Appendf(nil, format, c.verb, announced(ctx, wait, q.timeout), body[1:])
	if len(q.operation) > operationBytesMax {
		return nil
	}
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

// attemptQueued makes the first attempt of a queued call. It waits for the call's result from a
// batch, or sends the call alone if the combiner or the result says so.
func (m *combiner) attemptQueued(ctx context.Context, q *queuedCall) error {
	defer close(q.ended)
	// The wait lasts until the call's deadline, and not just for the timeout of an attempt. Otherwise
	// a retry could overtake the batch that still carries the first attempt.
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

// finish notes that the caller has its answer or no longer waits for one. That takes the call out
// of the queue, or may let the next request be sent.
func (m *combiner) finish(q *queuedCall) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if q.request == nil {
		m.dequeue(q)
	} else if q.request.unanswered--; q.request.unanswered == 0 {
		m.planFlush()
	}
}

// dequeue removes the call from the queue, and reports whether it was there. The caller has the
// mutex.
func (m *combiner) dequeue(q *queuedCall) bool {
	before := len(m.queue)
	m.queue = slices.DeleteFunc(m.queue, func(other *queuedCall) bool { return other == q })
	return len(m.queue) < before
}

// queuedReleases counts the releases, which are at the front of the queue. The caller has the
// mutex.
func (m *combiner) queuedReleases() int {
	return sort.Search(len(m.queue), func(i int) bool { return m.queue[i].call.isAcquire })
}

// planFlush follows an answer. It has the queue flushed once the callers that the answer wakes have
// run, so that their next calls share a request. The caller has the mutex.
func (m *combiner) planFlush() {
	if m.gatherUntil.IsZero() {
		m.gatherUntil = time.Now().Add(m.linger)
	}
	// An empty queue waits too, or the first of those callers would send its next call alone.
	if !m.isFlushPlanned {
		m.isFlushPlanned = true
		go m.yieldAndFlush()
	}
	// This sets the timer, because among busy goroutines a yield can last far beyond the linger.
	m.flush()
}

func (m *combiner) yieldAndFlush() {
	runtime.Gosched()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isFlushPlanned = false
	m.flush()
}

// flush makes requests from the front of the queue while fewer than youngMax requests are young,
// unless the queue waits for the callers of an answer. A full batch is sent regardless, because
// waiting would gain nothing. The caller has the mutex.
func (m *combiner) flush() {
	now := time.Now()
	isOver := func(r *youngRequest) bool { return r.unanswered == 0 || !now.Before(r.until) }
	m.young = slices.DeleteFunc(m.young, isOver)
	if m.lastAnswered.unanswered == 0 && !m.isFlushPlanned {
		m.gatherUntil = time.Time{}
	}
	for len(m.queue) > 0 {
		waitUntil := m.gatherUntil
		if len(m.young) >= youngMax {
			waitUntil = m.young[0].until
		}
		if now.Before(waitUntil) && len(m.queue) < operationsMax {
			m.timer.Reset(waitUntil.Sub(now))
			return
		}
		// The node works on one half of the calls while the client works on the other. With unequal
		// halves, each would wait for the other.
		half := (len(m.queue) + m.callsInBatches + 1) / 2
		count := min(len(m.queue), max(half, operationsMin), operationsMax)
		if m.openBatches >= ConnectionsMax {
			// Acquires stay queued, to bound the connections. Releases do not, because they free locks.
			count = min(count, m.queuedReleases())
		}
		if count == 0 {
			return
		}
		m.start(slices.Clone(m.queue[:count]), now)
		m.queue = slices.Delete(m.queue, 0, count)
	}
}

// start makes one request of these calls. A single call goes alone. The caller has the mutex.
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

// goAlone wakes the caller of a call that has left the queue without a batch. The caller then sends
// the request itself.
func (q *queuedCall) goAlone() { close(q.ready) }

// sendBatch makes the one attempt of a batch, with the longest timeout of its calls. The batch has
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

// deliver wakes the callers of a batch that has ended. It pauses the combiner if the outcome
// suggests that batches do not get through.
func (m *combiner) deliver(calls []*queuedCall, failure error) {
	m.mu.Lock()
	m.lastAnswered = calls[0].request
	m.openBatches--
	m.callsInBatches -= len(calls)
	switch {
	case calls[0].result.Status != 0:
		m.hasBatchSucceeded = true
	case errors.Is(failure, api.ErrRouteRefused):
		m.pause(PauseMax)
	case !m.hasBatchSucceeded && time.Now().After(m.pausedUntil):
		// No batch has ever succeeded, and a gateway may fail every batch in a way that looks like an
		// outage.
		m.pause(min(max(2*m.lastPause, pauseFirst), PauseMax))
	}
	m.planFlush()
	m.mu.Unlock()
	for _, q := range calls {
		q.failure = failure
		close(q.ready)
	}
}

// pause makes the queued calls go alone, and all calls that come within the span. The caller has
// the mutex.
func (m *combiner) pause(span time.Duration) {
	m.pausedUntil, m.lastPause = time.Now().Add(span), span
	for _, q := range m.queue {
		q.goAlone()
	}
	m.queue = nil
}

// shareResults gives each call its result from the answer to a batch. If a result shows that the
// server is failing, it returns that failure, so that the transport turns to another server once
// for the whole batch.
func shareResults(data []byte, calls []*queuedCall) (serverFailure error) {
	results, err := decodeBatch(data, len(calls))
	if err != nil || results[0].Status == 0 {
		return api.ErrRouteRefused
	}
	for i, result := range results {
		calls[i].result = result
		// The result of a caller that has given up is ignored here. Its own short deadline can cause
		// outcome_unknown, which says nothing about the server.
		if result.Problem == nil || calls[i].callerErr() != nil {
			continue
		}
		if failure := decodeFailure(result.Problem, result.Status); isServerFailure(failure) {
			serverFailure = failure
		}
	}
	return serverFailure
}

// readResult returns the outcome of the call's first attempt, after its batch has ended. If isFinal
// is false, that attempt does not count, and must be made again alone.
func (q *queuedCall) readResult() (isFinal bool, err error) {
	c := q.call
	c.server, c.credential, c.delivery = q.batch.server, q.batch.credential, q.batch.delivery
	switch q.result.Status {
	case 0:
		// The batch has failed as a whole. A release is tried alone, because a node that is full or
		// stopping refuses batches and still serves single releases. An acquire is tried alone only if
		// the route was refused, or the pooled connection was already closed.
		mayPassAlone := !c.isAcquire || errors.Is(q.failure, api.ErrRouteRefused)
		return q.failure != nil && !mayPassAlone && !errors.Is(q.failure, errStale), q.failure
	case http.StatusTemporaryRedirect:
		// The operation would have had to wait, so the node has done nothing for it.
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
