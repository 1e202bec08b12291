package leasehold

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

const (
	tick = 20 * time.Millisecond
	// The validity ends this much early, so that the tick that reports it is not late.
	lead       = 50 * time.Millisecond
	batchMax   = 256
	sendersMax = 4
	never      = time.Duration(math.MaxInt64)
)

// State is what a holder knows of its lock.
type State string

// A lock is uncertain while it is valid and its last renewal has failed. Lost is final.
const (
	Held      State = "held"
	Uncertain State = "uncertain"
	Lost      State = "lost"
)

type grant struct {
	Resource   string `json:"resource"`
	Token      int64  `json:"token"`
	Mode       string `json:"mode"`
	TTLMs      int64  `json:"ttl_ms"`
	ValidForMs int64  `json:"valid_for_ms"`
}

// Guard is a lock that is renewed until it is released or lost. Any goroutine may use it.
type Guard struct {
	keeper       *keeper
	grant        grant
	ttl, maxHold time.Duration
	began        clock.Instant
	ctx          context.Context
	cancel       context.CancelCauseFunc

	// The keeper's mutex guards the rest. valid and due count from sent.
	sent       clock.Instant
	valid, due time.Duration
	doubt      string
	loss       *Error
	isClosed   bool
	// After its task, RunIfFree leaves the grant to the keeper until this age.
	atLeast time.Duration
}

// Resource is the name of the lock.
func (g *Guard) Resource() string { return g.grant.Resource }

// Token goes to the storage before the first read and with every write.
func (g *Guard) Token() int64 { return g.grant.Token }

// Header has the headers for HTTP storage behind a fence.
func (g *Guard) Header() http.Header {
	resource := strings.NewReplacer("%2F", "/", "+", "%20").Replace(url.QueryEscape(g.grant.Resource))
	token := strconv.FormatInt(g.grant.Token, 10)
	return http.Header{"Fencing-Resource": {resource}, "Fencing-Token": {token}, "Fencing-Mode": {g.grant.Mode}}
}

// Remaining is how long the lock is certain to last from now: 0 once it is lost or released.
func (g *Guard) Remaining() time.Duration {
	left, _ := g.look()
	return left
}

// State reads the clock.
func (g *Guard) State() State {
	_, state := g.look()
	return state
}

// Check returns [ErrLost] unless the lock is valid now.
func (g *Guard) Check() error {
	if g.Remaining() > 0 {
		return nil
	}
	return context.Cause(g.ctx)
}

// Context ends with its parent, and with the cause [ErrLost] when the lock is lost or released.
// Its methods read the clock.
func (g *Guard) Context(parent context.Context) context.Context {
	ctx, cancel := context.WithCancelCause(parent)
	context.AfterFunc(g.ctx, func() { cancel(context.Cause(g.ctx)) })
	return &checked{ctx, g, cancel}
}

type checked struct {
	context.Context
	guard  *Guard
	cancel context.CancelCauseFunc
}

func (c *checked) now() context.Context {
	if err := c.guard.Check(); err != nil {
		c.cancel(err)
	}
	return c.Context
}

func (c *checked) Done() <-chan struct{} { return c.now().Done() }
func (c *checked) Err() error            { return c.now().Err() }
func (c *checked) Value(key any) any     { return c.now().Value(key) }

// Release frees the lock, and returns [ErrLost] if it was lost first. A second call does nothing.
// If the service cannot be reached, the lock ends with its TTL.
func (g *Guard) Release() error { return g.close(0) }

func (g *Guard) look() (time.Duration, State) {
	g.keeper.mutex.Lock()
	defer g.keeper.mutex.Unlock()
	left := g.settle(clock.Now())
	if left == 0 || g.isClosed {
		return 0, Lost
	} else if g.doubt != "" {
		return left, Uncertain
	}
	return left, Held
}

func (g *Guard) close(atLeast time.Duration) error {
	g.keeper.mutex.Lock()
	if g.isClosed {
		g.keeper.mutex.Unlock()
		return nil
	}
	g.settle(clock.Now())
	loss, isOver := g.loss, clock.Now().Since(g.began) >= atLeast
	g.isClosed, g.atLeast = true, atLeast
	g.cancel(&Error{kind: ErrLost, Detail: g.grant.Resource + " was released"})
	if isOver {
		delete(g.keeper.guards, g)
	}
	g.keeper.mutex.Unlock()
	if isOver && (loss == nil || !loss.hasEnded()) {
		loss = cmp.Or(loss, g.release())
	}
	if loss == nil {
		return nil
	}
	return loss
}

// release returns a loss that the answer shows.
func (g *Guard) release() *Error {
	fields := func() body { return body{"resource": g.grant.Resource, "token": g.grant.Token} }
	deadline := time.Now().Add(min(g.ttl, attemptMax))
	_, failure := g.keeper.transport.call(context.Background(), "/v1/release-lock", fields, deadline, &body{})
	g.keeper.mutex.Lock()
	defer g.keeper.mutex.Unlock()
	// An expiry after the validity has come after the work too.
	if failure == nil || !failure.hasEnded() || (failure.How == "expired" && g.settle(clock.Now()) == 0) {
		return nil
	}
	failure.kind = ErrLost
	return failure
}

// settle returns the time left. None left is final, whatever the clocks and answers say later.
func (g *Guard) settle(at clock.Instant) time.Duration {
	left, hold := g.valid-at.Since(g.sent), never
	if g.maxHold > 0 && !g.isClosed {
		hold = g.maxHold - at.Since(g.began)
	}
	if hold <= 0 {
		g.lose(Error{Detail: "it was held for MaxHold"})
	} else if left <= 0 {
		g.lose(Error{Detail: "no renewal was confirmed in time (" + cmp.Or(g.doubt, "none could be sent") + ")"})
	}
	if g.valid <= 0 {
		return 0
	}
	return min(left, hold)
}

func (g *Guard) lose(why Error) {
	g.valid = 0
	if !g.isClosed && g.loss == nil {
		why.kind, why.Detail = ErrLost, g.grant.Resource+": "+why.Detail
		g.loss = &why
		g.cancel(g.loss)
	}
}

func (g *Guard) confirm(renewed grant, sent clock.Instant) {
	at, valid := clock.Now(), ms(renewed.ValidForMs)-lead
	if g.settle(at) > 0 && valid-at.Since(sent) > g.valid-at.Since(g.sent) {
		g.sent, g.valid, g.doubt = sent, valid, ""
	}
	g.due = max(g.valid-g.ttl*2/3, at.Since(g.sent)+g.ttl/10)
}

func (g *Guard) fail(problem Error) {
	g.doubt = cmp.Or(problem.Detail, "it was refused")
	if problem.hasEnded() {
		g.lose(problem)
	} else if problem.Reason != "draining" {
		half := min(g.ttl/40, ms(150))
		g.due = clock.Now().Since(g.sent) + half + rand.N(half+1) + min(problem.retryAfter(), g.ttl/3)
	}
}

// next is the operation that is due, or will be soon if early is set.
func (g *Guard) next(at clock.Instant, early bool) string {
	age, rest := at.Since(g.sent), g.atLeast-at.Since(g.began)
	switch {
	case g.due == never, g.isClosed && rest > 0 && g.valid-age > rest:
		return ""
	case g.isClosed && rest <= 0 && (g.doubt == "" || age >= g.due):
		return "release"
	case age >= g.due, early && g.doubt == "" && age+g.ttl/10 >= g.due:
		return "renew"
	}
	return ""
}

// keeper renews all locks of a client. Its loop never waits for the network, so a loss is reported on time.
type keeper struct {
	transport *transport

	mutex     sync.Mutex
	guards    map[*Guard]bool
	isRunning bool
	senders   int
}

func (k *keeper) keep(g *Guard) {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	k.guards[g] = true
	if !k.isRunning {
		k.isRunning = true
		time.AfterFunc(tick, k.look)
	}
}

func (k *keeper) look() {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	at, isTime := clock.Now(), false
	var due []*Guard
	for g := range k.guards {
		if g.settle(at) == 0 {
			delete(k.guards, g)
		} else if g.next(at, true) != "" {
			due, isTime = append(due, g), isTime || g.next(at, false) != ""
		}
	}
	if isTime && k.senders < sendersMax {
		slices.SortFunc(due, func(a, b *Guard) int { return cmp.Compare(a.settle(at), b.settle(at)) })
		due = due[:min(len(due), batchMax)]
		operations, patience := make([]body, len(due)), attemptMax
		for i, g := range due {
			operations[i] = body{"op": g.next(at, true), "resource": g.grant.Resource, "token": g.grant.Token}
			g.due, patience = never, min(patience, g.ttl/5)
		}
		k.senders++
		go k.send(due, operations, patience)
	}
	if k.isRunning = len(k.guards) > 0; k.isRunning {
		time.AfterFunc(tick, k.look)
	}
}

func (k *keeper) send(due []*Guard, operations []body, patience time.Duration) {
	var answer struct {
		Results []struct {
			Renewed *grant
			Problem *Error
		}
	}
	sent, failure := k.transport.attempt(context.Background(), "/v1/batch", body{"operations": operations}, patience, &answer)
	if failure == nil && len(answer.Results) != len(due) {
		failure = &Error{Detail: "the answer lacks results"}
	}
	k.mutex.Lock()
	defer k.mutex.Unlock()
	k.senders--
	for i, g := range due {
		switch {
		case failure != nil: // A refusal of the whole request says nothing about a grant.
			g.fail(Error{Detail: failure.Detail, RetryAfterMs: failure.RetryAfterMs})
		case answer.Results[i].Renewed != nil:
			g.confirm(*answer.Results[i].Renewed, sent)
		case answer.Results[i].Problem != nil:
			g.fail(*answer.Results[i].Problem)
		default:
			delete(k.guards, g)
		}
	}
}
