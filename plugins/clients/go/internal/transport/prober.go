package transport

import (
	"context"
	"errors"
	"sync"
	"time"
)

// A probe's pause and its time-out. Both fit into the 3 s that a place in line outlives its node.
const probeInterval = time.Second

// prober tells a silent wait from a frozen server, with one probe for all waits at that server.
type prober struct {
	server *server

	mu          sync.Mutex
	waits       map[*call]context.CancelCauseFunc
	isScheduled bool
}

func newProber(s *server) *prober {
	return &prober{server: s, waits: map[*call]context.CancelCauseFunc{}}
}

func (p *prober) add(wait *call, hangUp context.CancelCauseFunc) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waits[wait] = hangUp
	if !p.isScheduled {
		p.isScheduled = true
		time.AfterFunc(probeInterval, p.probe)
	}
}

func (p *prober) remove(wait *call) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.waits, wait)
}

func (p *prober) probe() {
	if p.stopIfIdle() {
		return
	}
	if p.isFrozen() {
		p.hangUpAll()
	}
	time.AfterFunc(probeInterval, p.probe)
}

func (p *prober) stopIfIdle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isScheduled = len(p.waits) > 0
	return !p.isScheduled
}

// isFrozen takes anything but silence for a sign of life.
func (p *prober) isFrozen() bool {
	probe := &call{path: "/livez", body: fixedBody(nil), decode: func([]byte) error { return nil }}
	_, err := p.server.exchange(context.Background(), probe, probeInterval)
	return errors.Is(err, errTimeout)
}

func (p *prober) hangUpAll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, hangUp := range p.waits {
		hangUp(errTimeout)
	}
}
