package leasehold

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/renewal"
)

const (
	// Each pass visits every guard, so deadlines that are this close share one.
	minSleep = 5 * time.Millisecond
	// So many batches renew a thousand locks in one round trip.
	maxBatches = 4
	// Each takes a connection. With so many, a batch runs on for three more time-outs at least.
	maxOverdue = 3 * maxBatches
)

// scheduler sends the requests that the leases of a client need, and wakes when one would end.
// It never waits for the network or the log under its mutex, so a loss is reported on time.
// That mutex is taken before a guard's.
type scheduler struct {
	service  api.Service
	activity *activity
	log      func() *slog.Logger

	mu      sync.Mutex
	guards  map[*Guard]struct{}
	batches int
	alarm   clock.Alarm
	// overdue has the batches that run on after their time-out, the oldest first. They do not count
	// among batches.
	overdue []*batch
	// closing has the guards that were there at the shutdown.
	closing    []*Guard
	isShutDown bool
}

// job is a request that a guard needs.
type job struct {
	guard    *Guard
	step     renewal.Step
	validity time.Duration
}

func newScheduler(service api.Service, activity *activity, log func() *slog.Logger) *scheduler {
	s := &scheduler{service: service, activity: activity, log: log, guards: map[*Guard]struct{}{}}
	s.alarm.Ring = s.pass
	return s
}

// add looks after a guard, unless the client has shut down.
func (s *scheduler) add(g *Guard) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isShutDown {
		return false
	}
	if len(s.guards) == 0 {
		// Most locks are released before this, and are spared the cost of a longer sleep.
		s.alarm.RingWithin(clock.ShortSleep)
	}
	if _, ok := s.guards[g]; !ok {
		s.guards[g] = struct{}{}
		s.activity.begin()
	}
	s.planLocked(g)
	return true
}

// find returns the guard of the grant, or nil.
func (s *scheduler) find(grant api.GrantID) *Guard {
	s.mu.Lock()
	defer s.mu.Unlock()
	for g := range s.guards {
		if g.grant.GrantID == grant {
			return g
		}
	}
	return nil
}

// reschedule takes note that the holder has changed the guard's phase.
func (s *scheduler) reschedule(g *Guard) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.guards[g]; ok {
		s.planLocked(g)
	}
}

// planLocked sets the alarm for what the guard needs next, or forgets it if it needs nothing more.
func (s *scheduler) planLocked(g *Guard) snapshot {
	state := g.snapshot()
	if state.lease.Phase().IsOver() {
		delete(s.guards, g)
		if len(s.guards) == 0 {
			s.alarm.Stop()
			s.pruneOverdueLocked()
		}
		s.activity.end()
		return state
	}
	sleep := state.lease.UntilChange(state.now)
	// While no batch can start, the end of one causes the next pass.
	if step, ok := state.lease.Next(state.now); ok && s.batches < maxBatches {
		sleep = min(sleep, step.In)
	}
	if sleep < api.Forever {
		s.alarm.RingWithin(max(sleep, minSleep))
	}
	return state
}

// pass starts the requests that are due, reports losses, and plans the next pass.
func (s *scheduler) pass() {
	var lost tally
	s.mu.Lock()
	s.pruneOverdueLocked()
	s.startLocked(s.dueLocked())
	for g := range s.guards {
		state := s.planLocked(g)
		lost.addLoss(g, state.loss())
	}
	s.mu.Unlock()
	lost.log(s.log(), slog.LevelWarn, messageLost)
}

// dueLocked returns the jobs that are due and those that may join them, the most urgent first.
func (s *scheduler) dueLocked() []job {
	var jobs []job
	for g := range s.guards {
		state := g.snapshot()
		if step, ok := state.lease.Next(state.now); ok && step.In <= step.Slack {
			jobs = append(jobs, job{guard: g, step: step, validity: state.lease.Validity(state.now)})
		}
	}
	if !slices.ContainsFunc(jobs, func(j job) bool { return j.step.In <= 0 }) {
		return nil
	}
	slices.SortFunc(jobs, func(a, b job) int { return cmp.Compare(a.validity, b.validity) })
	return jobs
}

func (s *scheduler) startLocked(jobs []job) {
	for len(jobs) > 0 && s.batches < maxBatches {
		taken := jobs[:min(len(jobs), api.MaxOperations)]
		jobs = jobs[len(taken):]
		for _, job := range taken {
			job.guard.update(func(lease *renewal.Lease, _ clock.Instant) { lease.Sending() })
		}
		s.batches++
		go s.send(taken)
	}
}

func (s *scheduler) send(jobs []job) {
	ctx, hangUp := context.WithCancel(context.Background())
	defer hangUp()
	b := &batch{jobs: jobs, began: clock.Now(), hangUp: hangUp}
	wasOverdue := false
	results, delivery, err := b.send(ctx, s.service, func(failure error) {
		wasOverdue = true
		s.mu.Lock()
		s.overdue = append(s.overdue, b)
		s.mu.Unlock()
		s.settle(b.apply(nil, api.Delivery{}, failure))
	})
	if !wasOverdue {
		s.settle(b.apply(results, delivery, err))
		return
	}
	s.mu.Lock()
	s.overdue = slices.DeleteFunc(s.overdue, func(other *batch) bool { return other == b })
	s.mu.Unlock()
	if err == nil {
		outcome := b.applyLate(results, delivery)
		s.pass()
		outcome.log(s.log())
	}
}

// settle makes room for the next batch.
func (s *scheduler) settle(outcome *batchOutcome) {
	s.mu.Lock()
	s.batches--
	s.mu.Unlock()
	s.pass()
	outcome.log(s.log())
}

// pruneOverdueLocked hangs up on the batches that can help no lock, and on the oldest of too many.
func (s *scheduler) pruneOverdueLocked() {
	var kept []*batch
	for _, b := range s.overdue {
		if b.canHelp() {
			kept = append(kept, b)
		} else {
			b.hangUp()
		}
	}
	surplus := max(len(kept)-maxOverdue, 0)
	for _, b := range kept[:surplus] {
		b.hangUp()
	}
	s.overdue = kept[surplus:]
}

// shutDown tells every guard that it is lost, and refuses new ones.
func (s *scheduler) shutDown() {
	s.mu.Lock()
	if !s.isShutDown {
		s.isShutDown = true
		for g := range s.guards {
			s.closing = append(s.closing, g)
			g.update((*renewal.Lease).ShutDown)
		}
	}
	s.mu.Unlock()
	s.pass()
}

// abandon ends all renewals after a shutdown, and returns the resources that were not freed.
func (s *scheduler) abandon() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var unfreed []string
	for _, g := range s.closing {
		state := g.update(func(lease *renewal.Lease, _ clock.Instant) { lease.Abandon() })
		if state.lease.Phase() == renewal.Abandoned {
			unfreed = append(unfreed, g.Resource())
		}
	}
	for g := range s.guards {
		s.planLocked(g)
	}
	return unfreed
}
