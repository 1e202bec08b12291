package transport

import (
	"context"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// inspect lets a test read or change the combiner.
func (t *Transport) inspect(do func(*combiner)) {
	t.combiner.mu.Lock()
	defer t.combiner.mu.Unlock()
	do(t.combiner)
}

func (t *Transport) SetLinger(linger time.Duration) {
	t.inspect(func(m *combiner) { m.linger = linger })
}

func (t *Transport) AssumeBatchSucceeded() {
	t.inspect(func(m *combiner) { m.hasBatchSucceeded = true })
}

func (t *Transport) Queued() (count int) {
	t.inspect(func(m *combiner) { count = len(m.queue) })
	return count
}

// CallsFor counts the calls under way for a lock.
func (t *Transport) CallsFor(lock string) (count int) {
	t.inspect(func(m *combiner) { count = m.busy[lock].calls })
	return count
}

// Age brings the end of the pause and of the marks for held locks nearer.
func (t *Transport) Age(span time.Duration) {
	t.inspect(func(m *combiner) { m.pausedUntil = m.pausedUntil.Add(-span) })
	t.AgeMarks(span)
}

func (t *Transport) AgeMarks(span time.Duration) {
	t.marks.mu.Lock()
	defer t.marks.mu.Unlock()
	for lock, until := range t.heldUntil {
		t.heldUntil[lock] = until.Add(-span)
	}
}

// TakeTurns stands in for that many acquires under way.
func (t *Transport) TakeTurns(count int) {
	for range count {
		<-t.turns
	}
}

func (t *Transport) FreeTurns() int { return len(t.turns) }

// AssumeCompany stands in for a call under way, so that the next call is queued.
func (t *Transport) AssumeCompany() {
	t.inspect(func(m *combiner) { m.busy["company"] = busyLock{calls: 1} })
}

func (t *Transport) EndCompany() { t.inspect(func(m *combiner) { delete(m.busy, "company") }) }

// AssumeOpenBatches stands in for batches that are no longer young.
func (t *Transport) AssumeOpenBatches(count int) {
	t.inspect(func(m *combiner) { m.openBatches += count })
}

// StallCaller stands in for a caller of an answered batch that never gets the CPU.
func (t *Transport) StallCaller() {
	t.inspect(func(m *combiner) {
		m.lastAnswered = &youngRequest{unanswered: 1}
		m.planFlush()
	})
}

// StallFlush stands in for a planned flush that never gets the CPU.
func (t *Transport) StallFlush() {
	t.inspect(func(m *combiner) {
		m.isFlushPlanned = true
		m.planFlush()
	})
}

// LeavesAtOnce queues a release, and reports whether it left without another goroutine's help.
func (t *Transport) LeavesAtOnce() (hasLeft bool) {
	release := &call{verb: api.Release, body: fixedBody([]byte(`{"resource":"a"}`))}
	t.inspect(func(m *combiner) { hasLeft = m.enqueue(context.Background(), release).request != nil })
	return hasLeft
}

func (t *Transport) PausedUntil() (until time.Time) {
	t.inspect(func(m *combiner) { until = m.pausedUntil })
	return until
}

func (t *Transport) IsFailing() bool { return t.servers[0].isFailing.Load() }
