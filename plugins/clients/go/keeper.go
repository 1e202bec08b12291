// The keeper, which renews all locks of a client in the background. This file decides when a
// request is sent, and for which locks. keeper_request.go sends the request and applies its
// outcome.
//
// A batch is one request for several locks. A request is overdue once its timeout has passed. It
// has then counted as a failure, but stays open, because on a slow network its answer may still
// renew the locks.

package leasehold

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/renewal"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

const (
	// batchMax is the most operations that the service accepts in one batch.
	batchMax = 256
	// No further request is sent once the open ones could carry renewalsOpenMax locks: four requests
	// at the full batch size, and more if the batches have to be smaller.
	renewalsOpenMax = 1024
	// overdueMax bounds the connections that overdue requests keep open. Four full batches can be
	// open at once, so with 12 a full batch stays open for at least three more timeouts.
	overdueMax = 12
	// sleepMin is the shortest time for which the alarm is set, so that locks which need attention at
	// nearly the same moment share one wake-up.
	sleepMin = 5 * time.Millisecond
)

// keeper renews the locks of a client, and reports their loss. It also starts the release of a lock
// whose work hangs after [Options.MaxHold]. docs/client-design.md has its rules and their reasons.
//
// Every change to a lock is followed by k.plan. It puts the lock into the heap k.timers at the next
// moment at which it needs attention, and into the heap k.due if it needs a request now. k.wake
// plans the locks whose moment has come, and sends requests for the due locks while the limits on
// open requests allow. k.settle applies an answer, and plans the locks of that request. No step
// looks at any other lock, so the work for one lock hardly depends on how many others there are.
//
// The keeper never waits for the network or the log under its mutex, so it reports a loss on time.
// The keeper's mutex is taken before a guard's.
type keeper struct {
	service  api.Service
	activity *activity
	log      func() *slog.Logger

	mu sync.Mutex
	// timers has every lock of the keeper, including the locks in due and in open requests.
	timers timeHeap
	// due has the locks that wait for a request. The lock whose validity ends first is on top.
	due     timeHeap
	byGrant map[api.GrantID]*Guard
	// now is the keeper's own time, in which the keys of both heaps are given. It was last advanced
	// at the clock reading readAt.
	now    time.Duration
	readAt clock.Instant
	alarm  clock.Alarm

	// batchSize is the most locks in one request. It shrinks when a gateway refuses a batch.
	batchSize int
	// fullSizeAt is when batchSize returns to batchMax after a refusal.
	fullSizeAt time.Duration
	// These count the open requests that are not overdue. A fallback is a renewal that is sent as a
	// request of its own, because its last attempt got no answer from Leasehold and its validity is
	// running out. Fallbacks have a limit of their own, so that stuck batches cannot hold them up.
	open, openFallbacks int
	// overdue has the requests that stay open after their timeout, the oldest first.
	overdue []*renewalRequest
	// lost has the losses that update logs once it has given up the mutex.
	lost tally
	// closing has the guards that the keeper had when the shutdown began.
	closing    []*Guard
	isShutDown bool
}

func newKeeper(service api.Service, activity *activity, log func() *slog.Logger) *keeper {
	k := &keeper{service: service, activity: activity, log: log, readAt: clock.Now()}
	k.byGrant = map[api.GrantID]*Guard{}
	k.alarm.Ring = func() { k.update(k.onAlarm) }
	return k
}

// onAlarm clears the alarm, so that wake can set it for a later moment.
func (k *keeper) onAlarm() {
	k.alarm.Stop()
	k.advance(clock.Now())
}

// update makes a change under the mutex, and then does whatever has become due.
func (k *keeper) update(change func()) {
	k.mu.Lock()
	change()
	k.wake()
	lost := k.lost
	k.lost = tally{}
	k.mu.Unlock()
	lost.log(k.log(), slog.LevelWarn, messageLost)
}

// add starts to renew a guard's lock. It returns false if the client has shut down.
func (k *keeper) add(g *Guard) (isAdded bool) {
	k.update(func() {
		isAdded = !k.isShutDown
		if len(k.timers) == 0 {
			// A longer sleep needs a timer of the operating system, which costs system calls. Most locks
			// are released before this short sleep ends, and so never need that timer.
			k.alarm.RingWithin(clock.ShortSleep)
		}
		if isAdded {
			g.timer.guard, g.due.guard = g, g
			k.timers.put(&g.timer, k.now)
			k.byGrant[g.grant.GrantID] = g
			k.activity.begin()
		}
		k.plan(g)
	})
	return isAdded
}

// find returns the guard of the grant, or nil.
func (k *keeper) find(grant api.GrantID) *Guard {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.byGrant[grant]
}

// replan must be called after code outside the keeper has changed the guard's renewal.
func (k *keeper) replan(g *Guard) { k.update(func() { k.plan(g) }) }

// advance moves k.now on by the most that any clock has counted. So the keeper's time includes a
// suspend and a jump of the wall clock, and the keeper never attends to a lock later than the
// lock's guard would expect. If it attends to a lock too early, it merely plans the lock again.
func (k *keeper) advance(reading clock.Instant) {
	k.now += max(reading.Since(k.readAt), 0)
	k.readAt = reading
}

// plan puts a lock into the heaps according to the state of its renewal, or forgets the lock if it
// needs nothing more.
func (k *keeper) plan(g *Guard) {
	if !k.timers.has(&g.timer) {
		return
	}
	s := g.snapshot()
	k.advance(s.now)
	k.lost.addLoss(g, s.loss())
	k.due.remove(&g.due)
	if s.renewal.Phase() == renewal.PastMaxHold && s.renewal.UntilChange(s.now) <= 0 {
		s = g.update((*renewal.Renewal).EndWork)
		g.releaseInBackground(context.Background())
	}
	if s.renewal.Phase() == renewal.Over {
		k.timers.remove(&g.timer)
		delete(k.byGrant, g.grant.GrantID)
		k.activity.end()
		return
	}
	sleep := s.renewal.UntilChange(s.now)
	if step, ok := s.renewal.Next(s.now); ok && step.In > 0 {
		sleep = min(sleep, step.In)
	} else if ok {
		k.due.put(&g.due, k.now+s.renewal.Validity(s.now))
	}
	// The sleep is at least 1 ms. With zero, wake would find the lock on top of the heap and plan it
	// again and again.
	k.timers.put(&g.timer, k.now+max(sleep, time.Millisecond))
}

// wake plans the locks whose moment has come, starts requests, and sets the alarm.
func (k *keeper) wake() {
	for now := k.now; len(k.timers) > 0 && k.timers[0].at <= now; {
		k.plan(k.timers[0].guard)
	}
	if k.now >= k.fullSizeAt {
		k.batchSize = batchMax
	}
	for r := k.nextRequest(); r != nil; r = k.nextRequest() {
		*r.counter++
		go k.send(r)
	}
	k.pruneOverdue()
	// A lock that only waits for the answer to a request is planned for api.Forever, and needs no
	// alarm.
	if len(k.timers) == 0 || k.timers[0].at >= api.Forever {
		k.alarm.Stop()
	} else {
		k.alarm.RingWithin(max(k.timers[0].at-k.now, sleepMin))
	}
}

// nextRequest takes due locks for one request: either a single fallback, or up to batchSize other
// locks. It returns nil if no lock is due, or if too many requests are open.
func (k *keeper) nextRequest() *renewalRequest {
	var guards []*Guard
	hasRoom := k.open*k.batchSize < renewalsOpenMax && k.open < transport.ConnectionsMax
	for len(k.due) > 0 && len(guards) < k.batchSize {
		g := k.due[0].guard
		s := g.snapshot()
		isFallback := s.renewal.GoesAlone(s.now) && k.openFallbacks < transport.ConnectionsMax
		if (isFallback && len(guards) > 0) || (!isFallback && !hasRoom) {
			break
		}
		if k.take(g, &guards) && isFallback {
			return &renewalRequest{guards: guards, counter: &k.openFallbacks}
		}
	}
	if len(guards) == 0 {
		return nil
	}
	// Locks that will soon be due join the request. So locks that were taken at different times come
	// to share their renewals.
	for len(guards) < k.batchSize && len(k.timers) > 0 {
		if !k.take(k.timers[0].guard, &guards) {
			break
		}
	}
	return &renewalRequest{guards: guards, counter: &k.open}
}

// take adds a lock to those of a request, and reports whether it did. It asks the renewal again,
// because the holder may have ended its work since the lock was planned.
func (k *keeper) take(g *Guard, guards *[]*Guard) (isTaken bool) {
	g.update(func(r *renewal.Renewal, now clock.Instant) {
		if step, ok := r.Next(now); ok && step.In <= step.Slack {
			r.Send()
			*guards = append(*guards, g)
			isTaken = true
		}
	})
	k.plan(g)
	return isTaken
}

// pruneOverdue cancels the overdue requests whose answer could not lengthen any lock's validity,
// and the oldest requests beyond overdueMax.
func (k *keeper) pruneOverdue() {
	for i := len(k.overdue) - 1; i >= 0; i-- {
		if r := k.overdue[i]; len(k.overdue)-i > overdueMax || !r.canHelp() {
			r.hangUp()
			k.overdue = slices.Delete(k.overdue, i, i+1)
		}
	}
}

// shutDown tells every guard that it is lost, and refuses new guards. The locks are still renewed
// until their work has ended, or until abandon.
func (k *keeper) shutDown() {
	k.update(func() {
		if k.isShutDown {
			return
		}
		k.isShutDown = true
		for _, entry := range slices.Clone(k.timers) {
			k.closing = append(k.closing, entry.guard)
			entry.guard.update((*renewal.Renewal).ShutDown)
			k.plan(entry.guard)
		}
	})
}

// abandon ends all renewals after a shutdown, and returns the resources that were not freed.
func (k *keeper) abandon() (unfreed []string) {
	k.update(func() {
		for _, g := range k.closing {
			s := g.update(func(r *renewal.Renewal, _ clock.Instant) { r.Abandon() })
			if s.renewal.IsAbandoned() {
				unfreed = append(unfreed, g.Resource())
			}
			k.plan(g)
		}
	})
	return unfreed
}
