package leasehold

import (
	"cmp"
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
		batch := jobs[:min(len(jobs), api.MaxOperations)]
		jobs = jobs[len(batch):]
		for _, job := range batch {
			job.guard.update(func(lease *renewal.Lease, _ clock.Instant) { lease.Sending() })
		}
		s.batches++
		go s.send(batch)
	}
}

func (s *scheduler) send(jobs []job) {
	outcome := sendBatch(s.service, jobs)
	s.mu.Lock()
	s.batches--
	s.mu.Unlock()
	s.pass()
	outcome.log(s.log())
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
