package transport

import "time"

// inspect lets a test read or change the combiner.
func (t *Transport) inspect(do func(*combiner)) {
	t.combiner.mu.Lock()
	defer t.combiner.mu.Unlock()
	do(t.combiner)
}

func (t *Transport) SetLinger(linger time.Duration) {
	t.inspect(func(m *combiner) { m.linger = linger })
}

func (t *Transport) SkipTrial() { t.inspect(func(m *combiner) { m.isProven = true }) }

func (t *Transport) Queued() (count int) {
	t.inspect(func(m *combiner) { count = len(m.queue) })
	return count
}

// CallsFor counts the first attempts under way for a lock.
func (t *Transport) CallsFor(lock string) (count int) {
	t.inspect(func(m *combiner) { count = len(m.byLock[lock]) })
	return count
}

// Age brings the end of the pause and of the marks for held locks nearer.
func (t *Transport) Age(span time.Duration) {
	t.inspect(func(m *combiner) {
		m.pausedUntil = m.pausedUntil.Add(-span)
		for lock, until := range m.heldUntil {
			m.heldUntil[lock] = until.Add(-span)
		}
	})
}

func (t *Transport) PausedUntil() (until time.Time) {
	t.inspect(func(m *combiner) { until = m.pausedUntil })
	return until
}

func (t *Transport) IsFailing() bool { return t.servers[0].isFailing.Load() }
