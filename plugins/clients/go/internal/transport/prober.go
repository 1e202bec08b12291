package transport

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

const (
	// These two fit into the 3 s that a place in line outlives its node.
	quietAfter   = 350 * time.Millisecond
	probeTimeout = time.Second
	// The other servers name the old leader until the election, so one question would not do.
	askEvery = 100 * time.Millisecond
)

// prober tells a wait or a slow call from a frozen server, once for all attempts at that server.
//
// A server is quiet if it has open attempts, and has answered nothing for quietAfter. The prober
// then probes it. While the probe is unanswered too, the prober asks the other servers whether the
// leader has changed. If it has, the attempts move on without waiting for their time-outs.
type prober struct {
	transport *Transport
	server    *server
	// isAsked is set while another prober has a question open at this server.
	isAsked atomic.Bool

	mu       sync.Mutex
	attempts map[*call]openAttempt
	// heardAt is zero until the server has answered.
	heardAt     time.Time
	silentSince time.Time
	isScheduled bool
}

type openAttempt struct {
	hangUp context.CancelCauseFunc
	isWait bool
}

func newProber(t *Transport, s *server) *prober {
	return &prober{transport: t, server: s, attempts: map[*call]openAttempt{}}
}

func (p *prober) add(c *call, attempt openAttempt) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.attempts) == 0 {
		p.silentSince = time.Now()
	}
	p.attempts[c] = attempt
	if !p.isScheduled {
		p.isScheduled = true
		time.AfterFunc(quietAfter, p.wake)
	}
}

func (p *prober) remove(c *call) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.attempts, c)
}

func (p *prober) noteAnswer() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.heardAt = time.Now()
	p.silentSince = p.heardAt
}

func (p *prober) isQuiet() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.attempts) > 0 && time.Since(p.silentSince) >= quietAfter
}

func (p *prober) wake() {
	if p.isQuiet() {
		p.probe()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isScheduled = len(p.attempts) > 0; p.isScheduled {
		time.AfterFunc(quietAfter-time.Since(p.silentSince), p.wake)
	}
}

func (p *prober) probe() {
	unanswered, cancel := context.WithCancel(context.Background())
	defer cancel()
	asking := time.AfterFunc(askEvery, func() { p.askOthers(unanswered) })
	defer asking.Stop()
	_, err := p.server.askLivez()

	p.mu.Lock()
	defer p.mu.Unlock()
	if !errors.Is(err, errTimeout) {
		// A server that fails in another way ends its attempts by itself.
		p.silentSince = time.Now()
		return
	}
	for _, attempt := range p.attempts {
		// The other attempts have time-outs of their own, which may be longer on a slow network.
		if attempt.isWait {
			attempt.hangUp(errTimeout)
		}
	}
}

func (p *prober) askOthers(unanswered context.Context) {
	isOwn := func(s *server) bool { return s == p.server }
	others := slices.DeleteFunc(slices.Clone(p.transport.servers), isOwn)
	for turn := 0; unanswered.Err() == nil; turn++ {
		other := others[turn%len(others)]
		if p.isQuiet() && other.prober.isAsked.CompareAndSwap(false, true) {
			go p.ask(other)
		}
		clock.Await(unanswered, nil, askEvery)
	}
}

// ask moves all attempts to the other server, if that has seen the leader change in the silence.
func (p *prober) ask(other *server) {
	defer other.prober.isAsked.Store(false)
	answer, err := other.askLivez()
	ageMs, malformed := strconv.ParseUint(answer.leaderAge, 10, 32)
	if err != nil || malformed != nil || !p.isQuiet() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	unheardFor := min(time.Since(cmp.Or(p.heardAt, p.silentSince)), AttemptMax)
	if time.Duration(ageMs)*time.Millisecond < unheardFor {
		p.transport.moveTo(p.server, other)
		for _, attempt := range p.attempts {
			attempt.hangUp(errLeaderChanged)
		}
	}
}

func (s *server) askLivez() (exchangeInfo, error) {
	probe := &call{path: "/livez", body: fixedBody(nil), isProbe: true}
	probe.decode = func([]byte) error { return nil }
	return s.exchange(context.Background(), probe, probeTimeout)
}
