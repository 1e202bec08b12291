// Driver lets the conformance runner drive this client.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

type fields = map[string]any

type order struct {
	Op, ID, Resource string
	Shared           bool
	ShedEarly        bool          `json:"shed_early"`
	TTL              time.Duration `json:"ttl_ms"`
	Wait             time.Duration `json:"wait_ms"`
	MaxHold          time.Duration `json:"max_hold_ms"`
	AtLeast          time.Duration `json:"at_least_ms"`
	Spin             time.Duration `json:"spin_ms"`
	Workers, Cycles  int
}

const ms = time.Millisecond

var (
	client          *leasehold.Client
	guards, cancels sync.Map
	kinds           = map[error]string{
		leasehold.ErrNotAcquired: "not_acquired",
		leasehold.ErrDenied:      "denied",
		leasehold.ErrUnavailable: "unavailable",
		leasehold.ErrLost:        "lost",
		leasehold.ErrInvalid:     "invalid",
		context.Canceled:         "cancelled",
	}
)

func (o order) say(event string, more fields) {
	more["id"], more["event"] = o.ID, event
	line, _ := json.Marshal(more)
	fmt.Println(string(line))
}

func nothing(context.Context, *leasehold.Guard) error { return nil }

func (o order) obey(ctx context.Context) (string, fields, error) {
	options := leasehold.Options{TTL: o.TTL * ms, Wait: o.Wait * ms, MaxHold: o.MaxHold * ms, Shared: o.Shared, ShedEarly: o.ShedEarly}
	stored, _ := guards.Load(o.ID)
	guard, _ := stored.(*leasehold.Guard)
	switch o.Op {
	case "acquire":
		guard, err := client.Acquire(ctx, o.Resource, options)
		if err != nil {
			return "", nil, err
		}
		guards.Store(o.ID, guard)
		held := guard.Context(context.Background())
		context.AfterFunc(held, func() {
			if _, isReleased := guards.Load("released " + o.ID); !isReleased {
				o.say("lost", fields{"detail": context.Cause(held).Error()})
			}
		})
		headers := fields{}
		for name, values := range guard.Header() {
			headers[name] = values[0]
		}
		return "acquired", fields{"token": guard.Token(), "headers": headers}, nil
	case "release":
		guards.Store("released "+o.ID, true)
		return "released", fields{}, guard.Release()
	case "state":
		for end := time.Now().Add(o.Spin * ms); time.Now().Before(end); {
			continue
		}
		return "state", fields{"state": guard.State(), "remaining_ms": guard.Remaining().Milliseconds()}, nil
	case "once":
		ran, err := client.RunIfFree(ctx, o.Resource, o.AtLeast*ms, options, nothing)
		return "ran", fields{"ran": ran}, err
	case "clock":
		return "clock", fields{"boot_ms": clock.Now().Boot.Milliseconds()}, nil
	case "cycles":
		results, err := make(chan error), error(nil)
		for worker := range o.Workers {
			go func() {
				var err error
				for n := 0; n < o.Cycles && err == nil; n++ {
					err = client.Do(ctx, fmt.Sprint(o.Resource, "/", worker), options, nothing)
				}
				results <- err
			}()
		}
		for range o.Workers {
			err = errors.Join(err, <-results)
		}
		return "cycled", fields{}, err
	}
	return "unsupported", fields{}, nil
}

func main() {
	timeout, err := time.ParseDuration(os.Getenv("TIMEOUT_MS") + "ms")
	if err == nil {
		client, err = leasehold.New(leasehold.Config{Timeout: timeout})
	}
	if err != nil {
		log.Fatal(err)
	}
	for orders := json.NewDecoder(os.Stdin); ; {
		var o order
		if orders.Decode(&o) != nil {
			return
		}
		if cancel, ok := cancels.Load(o.ID); ok && o.Op == "cancel" {
			cancel.(context.CancelFunc)()
			continue
		}
		ctx, cancel := context.WithCancel(context.Background())
		cancels.Store(o.ID, cancel)
		go func() {
			event, more, err := o.obey(ctx)
			if err != nil {
				answer, holders := &leasehold.Error{}, []string{}
				errors.As(err, &answer)
				for _, holder := range answer.Holders {
					holders = append(holders, holder.ClientID)
				}
				event, more = "failed", fields{"code": answer.Code, "holders": holders, "detail": err.Error()}
				for kind, name := range kinds {
					if errors.Is(err, kind) {
						more["kind"] = name
					}
				}
			}
			o.say(event, more)
		}()
	}
}
