package main

import (
	"context"
	"errors"
	"log"
	"reflect"
	"sync"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
)

type applicationSettings struct {
	Threads int     `json:"threads"`
	Wait    seconds `json:"wait_s"`
	// Target is 0 if the application states no hold target.
	Target seconds `json:"target_s"`
	// Rest is how long a thread rests after a request that has failed.
	Rest seconds `json:"rest_s"`
	// Pool is 0 if the application does not write.
	Pool int64 `json:"pool"`
}

type request struct {
	Application int64   `json:"application"`
	Resource    string  `json:"resource"`
	Lingers     seconds `json:"lingers_s"`

	id int64
}

// A result has the fields of load.py's Request that are known once the request has ended.
type result struct {
	Began    float64 `json:"began"`
	Granted  float64 `json:"granted,omitzero"`
	Finished float64 `json:"finished,omitzero"`
	Ended    float64 `json:"ended"`
	Outcome  string  `json:"outcome"`
}

// An application has a fixed number of threads, which take requests in order from an unbounded queue.
type application struct {
	settings applicationSettings
	locks    *leasehold.Client
	options  leasehold.Options
	pool     *pool
	stopping chan struct{}
	threads  sync.WaitGroup

	mutex       sync.Mutex
	queue       []request
	idleThreads int
}

func start(servers []string, settings applicationSettings, pool *pool) *application {
	locks, err := leasehold.New(leasehold.Config{Servers: servers})
	must(err)
	options := leasehold.Options{Wait: settings.Wait.duration()}
	if settings.Target != 0 {
		// Reflection lets this program compile with the client of 0.8.0, which lacks the field.
		target := reflect.ValueOf(&options).Elem().FieldByName("HoldTarget")
		if !target.IsValid() {
			log.Fatal("this client cannot state a hold target")
		}
		target.SetInt(int64(settings.Target.duration()))
	}
	return &application{
		settings:    settings,
		locks:       locks,
		options:     options,
		pool:        pool,
		stopping:    make(chan struct{}),
		idleThreads: settings.Threads,
	}
}

// stop waits for the requests that have begun. Those in the queue get no answer.
func (a *application) stop() {
	a.mutex.Lock()
	a.queue = nil
	close(a.stopping)
	a.mutex.Unlock()
	a.threads.Wait()
	// A lock that Close cannot free expires, and no figure depends on it.
	_ = a.locks.Close(context.Background())
}

func (a *application) submit(id int64, it request) {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	select {
	case <-a.stopping:
		return
	default:
	}
	it.id = id
	a.queue = append(a.queue, it)
	if a.idleThreads > 0 {
		a.idleThreads--
		a.threads.Go(a.work)
	}
}

// take returns the oldest request. If there is none, the calling thread counts as idle and must end.
func (a *application) take() (request, bool) {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	if len(a.queue) == 0 {
		a.idleThreads++
		return request{}, false
	}
	oldest := a.queue[0]
	a.queue = a.queue[1:]
	return oldest, true
}

func (a *application) work() {
	for it, ok := a.take(); ok; it, ok = a.take() {
		result := a.handle(it)
		reply(answer{it.id, result})
		if result.Outcome != "served" {
			a.pause(a.settings.Rest)
		}
	}
}

func (a *application) handle(it request) result {
	result := result{Began: now()}
	task := func(context.Context, *leasehold.Guard) error {
		result.Granted = now()
		if a.pool != nil {
			if err := a.pool.write(it.id); err != nil {
				return err
			}
		}
		a.pause(it.Lingers)
		result.Finished = now()
		return nil
	}
	result.Outcome = outcomeOf(a.locks.Do(context.Background(), it.Resource, a.options, task))
	result.Ended = now()
	return result
}

// pause ends early when the application stops.
func (a *application) pause(length seconds) {
	if length > 0 {
		select {
		case <-time.After(length.duration()):
		case <-a.stopping:
		}
	}
}

// outcomeOf does not count a delay (`holders_stalled`) as a refusal. The client must hide a delay, so
// one that reaches the caller is an error.
func outcomeOf(err error) string {
	if err == nil {
		return "served"
	}
	if errors.Is(err, errTimedOut) && !errors.Is(err, leasehold.ErrLost) {
		return "timed out"
	}
	problem, ok := errors.AsType[*leasehold.Error](err)
	if ok && errors.Is(err, leasehold.ErrNotAcquired) {
		switch {
		case problem.Code == "shed" && problem.Reason == "holders":
			return "refused"
		case problem.Code == "held" || problem.Code == "wait_timeout":
			return "held"
		}
	}
	return err.Error()
}
