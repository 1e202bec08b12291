package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

type order struct {
	Op         string     `json:"op"`
	ID         string     `json:"id"`
	Resource   string     `json:"resource"`
	Shared     bool       `json:"shared"`
	ShedEarly  bool       `json:"shed_early"`
	Trace      string     `json:"trace"`
	Hangs      bool       `json:"hangs"`
	Holding    []string   `json:"holding"`
	TTL        api.Millis `json:"ttl_ms"`
	Wait       api.Millis `json:"wait_ms"`
	MaxHold    api.Millis `json:"max_hold_ms"`
	HoldTarget api.Millis `json:"hold_target_ms"`
	AtLeast    api.Millis `json:"at_least_ms"`
	Spin       api.Millis `json:"spin_ms"`
	Deadline   api.Millis `json:"deadline_ms"`
	Timeout    api.Millis `json:"timeout_ms"`
	Workers    int        `json:"workers"`
	Cycles     int        `json:"cycles"`

	Period       string     `json:"period"`
	UntilSuccess bool       `json:"until_success"`
	AlertAfter   api.Millis `json:"alert_after_ms"`
	Work         api.Millis `json:"work_ms"`
	Fails        bool       `json:"fails"`

	Resources []string          `json:"resources"`
	Permits   *int              `json:"permits"`
	Metadata  map[string]string `json:"metadata"`
}

type event map[string]any

// holdable is one guard or several.
type holdable interface {
	Context(parent context.Context) context.Context
	Fail()
	Release() error
}

// taken is the result of an acquire.
type taken struct {
	holdable
	guards []*leasehold.Guard
}

// lock is what an order to acquire has led to.
type lock struct {
	cancel     context.CancelFunc
	taken      atomic.Pointer[taken]
	isReleased atomic.Bool
	// release remembers its result, for an order that comes after the work has stopped by itself.
	release func() error
}

type driver struct {
	client *leasehold.Client

	mu     sync.Mutex
	locks  map[string]*lock
	events *json.Encoder
}

// start registers an order before the next is read, and carries it out in the background.
func (d *driver) start(o order) {
	ctx := context.Background()
	switch o.Op {
	case "cancel":
		d.lock(o.ID).cancel()
		return
	case "acquire", "once", "cycles", "lead":
		ctx = d.register(o.ID)
	}
	go func() {
		answer, err := d.obey(ctx, o)
		if err != nil {
			answer = failure(err)
		}
		d.say(o.ID, answer)
	}()
}

func (d *driver) register(id string) context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	l := &lock{cancel: cancel}
	l.release = sync.OnceValue(func() error { return l.taken.Load().Release() })
	d.mu.Lock()
	defer d.mu.Unlock()
	d.locks[id] = l
	return ctx
}

func (d *driver) lock(id string) *lock {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.locks[id]
}

func (d *driver) say(id string, e event) {
	e["id"] = id
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.events.Encode(e); err != nil {
		log.Fatal(err)
	}
}

func (d *driver) obey(ctx context.Context, o order) (event, error) {
	switch o.Op {
	case "acquire":
		return d.acquire(ctx, o)
	case "release":
		return event{"event": "released"}, d.release(o)
	case "state":
		return d.state(o), nil
	case "once":
		return d.once(ctx, o)
	case "lead":
		return event{"event": "ended"}, d.lead(ctx, o)
	case "leader":
		return d.leader(ctx, o)
	case "clock":
		return event{"event": "clock", "boot_ms": clock.Now().Boot.Milliseconds()}, nil
	case "cycles":
		return event{"event": "cycled"}, d.cycles(ctx, o)
	case "close":
		ctx, cancel := context.WithTimeout(ctx, o.Timeout.Duration())
		defer cancel()
		return event{"event": "closed", "freed": d.client.Close(ctx) == nil}, nil
	}
	return event{"event": "unsupported"}, nil
}

func (d *driver) options(o order) leasehold.Options {
	options := leasehold.Options{
		TTL:        o.TTL.Duration(),
		Wait:       o.Wait.Duration(),
		MaxHold:    o.MaxHold.Duration(),
		HoldTarget: o.HoldTarget.Duration(),
		Shared:     o.Shared,
		ShedEarly:  o.ShedEarly,
		Permits:    o.Permits,
		Metadata:   o.Metadata,
	}
	for _, id := range o.Holding {
		options.Holding = append(options.Holding, d.lock(id).taken.Load().guards...)
	}
	return options
}

var errTask = errors.New("the task has failed, as ordered")

func (d *driver) once(ctx context.Context, o order) (event, error) {
	options := d.options(o)
	options.Period, options.UntilSuccess = o.Period, o.UntilSuccess
	options.AlertAfter = o.AlertAfter.Duration()
	task := func(ctx context.Context, _ *leasehold.Guard) error {
		if err := clock.Sleep(ctx, o.Work.Duration()); err != nil || !o.Fails {
			return err
		}
		return errTask
	}
	ran, err := d.client.RunIfFree(ctx, o.Resource, o.AtLeast.Duration(), options, task)
	if errors.Is(err, errTask) {
		err = nil
	}
	return event{"event": "ran", "ran": ran}, err
}

func (d *driver) acquire(ctx context.Context, o order) (event, error) {
	ctx = withTrace(ctx, o.Trace)
	if o.Deadline > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, o.Deadline.Duration())
		defer cancel()
	}
	l := d.lock(o.ID)
	take := d.takeOne
	if o.Resources != nil {
		take = d.takeAll
	}
	result, answer, err := take(ctx, o)
	if err != nil {
		return nil, err
	}
	l.taken.Store(result)
	held := result.Context(context.Background())
	context.AfterFunc(held, func() {
		if l.isReleased.Load() {
			return
		}
		d.say(o.ID, event{"event": "lost", "detail": context.Cause(held).Error()})
		if !o.Hangs {
			_ = l.release() // The order to release reports the result.
		}
	})
	return answer, nil
}

func (d *driver) takeOne(ctx context.Context, o order) (*taken, event, error) {
	guard, err := d.client.Acquire(ctx, o.Resource, d.options(o))
	if err != nil {
		return nil, nil, err
	}
	headers := map[string]string{}
	for name, values := range guard.Header() {
		headers[name] = values[0]
	}
	answer := event{"event": "acquired", "token": guard.Token(), "headers": headers}
	if guard.Slot() >= 0 {
		answer["slot"] = guard.Slot()
	}
	return &taken{guard, []*leasehold.Guard{guard}}, answer, nil
}

func (d *driver) takeAll(ctx context.Context, o order) (*taken, event, error) {
	held, err := d.client.AcquireAll(ctx, o.Resources, d.options(o))
	if err != nil {
		return nil, nil, err
	}
	tokens := map[string]int64{}
	for _, guard := range held.All() {
		tokens[guard.Resource()] = guard.Token()
	}
	return &taken{held, held.All()}, event{"event": "acquired", "tokens": tokens}, nil
}

func (d *driver) release(o order) error {
	l := d.lock(o.ID)
	if o.Fails {
		l.taken.Load().Fail()
	}
	if l.isReleased.Swap(true) {
		// It is for the client to ignore a second release.
		return l.taken.Load().Release()
	}
	return l.release()
}

func (d *driver) state(o order) event {
	guard := d.lock(o.ID).taken.Load().guards[0]
	for began := time.Now(); time.Since(began) < o.Spin.Duration(); {
		continue
	}
	return event{
		"event":        "state",
		"state":        guard.State(),
		"remaining_ms": guard.Remaining().Milliseconds(),
	}
}

func (d *driver) cycles(ctx context.Context, o order) error {
	work := func(worker int) error {
		for range o.Cycles {
			resource := fmt.Sprint(o.Resource, "/", worker)
			if err := d.client.Do(ctx, resource, d.options(o), nothing); err != nil {
				return err
			}
		}
		return nil
	}
	results := make(chan error)
	for worker := range o.Workers {
		go func() { results <- work(worker) }()
	}
	var err error
	for range o.Workers {
		err = errors.Join(err, <-results)
	}
	return err
}

func nothing(context.Context, *leasehold.Guard) error { return nil }

func failure(err error) event {
	code := ""
	holders := []string{}
	if answer, ok := errors.AsType[*leasehold.Error](err); ok {
		code = answer.Code
		for _, holder := range answer.Holders {
			holders = append(holders, holder.ClientID)
		}
	}
	return event{
		"event":   "failed",
		"kind":    kindOf(err),
		"code":    code,
		"holders": holders,
		"detail":  err.Error(),
	}
}

func kindOf(err error) string {
	switch {
	case errors.Is(err, leasehold.ErrNotAcquired):
		return "not_acquired"
	case errors.Is(err, leasehold.ErrDenied):
		return "denied"
	case errors.Is(err, leasehold.ErrUnavailable):
		return "unavailable"
	case errors.Is(err, leasehold.ErrLost):
		return "lost"
	case errors.Is(err, leasehold.ErrInvalid):
		return "invalid"
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return "cancelled"
	}
	return "unknown"
}
