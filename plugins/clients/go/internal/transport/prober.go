// Detects a frozen server, so that the attempts at it move to another server early.
//
// A frozen server and an acquire that waits for a lock are both silent. So a client with several
// servers has a prober for each, which acts once for all open attempts (requests) at that server:
//
//   - The server is quiet if it has open attempts, and has answered nothing for quietAfter. The
//     prober then sends it a probe, a request for /livez.
//   - If the probe times out, the attempts that wait for a lock are cancelled, and the transport
//     retries them elsewhere. Their own timeouts would come only after the whole wait.
//   - While the probe is unanswered, the prober asks the other servers how long ago the leader
//     changed. If it changed during the silence, all attempts move to the server that said so. A
//     cluster replaces a frozen leader sooner than an attempt times out.
//
// See "A frozen leader" in docs/client-design.md.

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
	// With these two, a wait leaves a frozen server after about 1.4 s of silence, so that it can
	// reclaim its place in the lock's queue at another server.
	quietAfter   = 350 * time.Millisecond
	probeTimeout = time.Second
	// The other servers are asked in turn, one after each askEvery. One question would not do,
	// because they know of no new leader until the election is over.
	askEvery = 100 * time.Millisecond
)

// prober watches the open attempts at one server.
type prober struct {
	transport *Transport
	server    *server
	// isAsked is set while another prober has a question open at this server.
	isAsked atomic.Bool

	mu       sync.Mutex
	attempts map[*call]openAttempt
	// heardAt is the time of the server's last answer, or zero if it has never answered.
	heardAt time.Time
	// silentSince is when the present silence began: at the last answer or failed probe, or when an
	// attempt began while no other was open.
	silentSince time.Time
	// isScheduled is set while a timer for wake is pending, or wake is running.
	isScheduled bool
}

type openAttempt struct {
	hangUp context.CancelCauseFunc
	// isWait is set for an acquire that may wait in a lock's queue.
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
		// The probe was answered, or has failed without a timeout. The server is not frozen then, and
		// its attempts get their own answers or errors.
		p.silentSince = time.Now()
		return
	}
	for _, attempt := range p.attempts {
		// Only waits are cancelled. The other attempts have timeouts of their own, which may be longer
		// than the probe's and must get their chance on a slow network.
		if attempt.isWait {
			attempt.hangUp(errTimeout)
		}
	}
}

// askOthers asks the other servers in turn, until the context ends with the probe.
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

// ask asks another server how long ago the leader changed. If that was after the quiet server was
// last heard, it makes the transport prefer the other server, and cancels all attempts so that they
// are retried there.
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
