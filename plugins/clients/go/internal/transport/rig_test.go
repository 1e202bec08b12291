package transport_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/testhook"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

const (
	released      = `{"status":200,"released":{"released":true}}`
	continueAlone = `{"status":307}`
)

var (
	ctx     = context.Background()
	once    = leasehold.Options{TTL: time.Hour}
	patient = leasehold.Options{TTL: time.Hour, Wait: time.Hour}
)

// rig has a client whose requests stay young until the test answers them.
type rig struct {
	*testing.T
	transport  *transport.Transport
	client     *leasehold.Client
	id, url    string
	requests   chan *request
	blockCount int
}

type operation struct {
	api.Acquire
	Op      string
	Timeout int `json:"timeout_ms"`
}

type request struct {
	operation
	Operations []operation

	route, body string
	header      http.Header
	answers     chan http.HandlerFunc
}

func newRig(t *testing.T, changes ...func(*rig, *transport.Config)) *rig {
	r := &rig{T: t, id: api.NewID(), requests: make(chan *request, 1000)}
	config := transport.Config{
		Servers:    []*url.URL{r.serve()},
		Credential: &transport.Credential{},
		TLS:        &tls.Config{},
		Log:        func() *slog.Logger { return slog.New(slog.NewTextHandler(io.Discard, nil)) },
		Headers:    http.Header{"Rig": {r.id}},
		Combines:   true,
	}
	r.url = config.Servers[0].String()
	for _, change := range changes {
		change(r, &config)
	}
	var err error
	r.transport, err = transport.New(config)
	expect.NoError(t, err)
	if config.Combines {
		r.transport.SetLinger(time.Hour)
		r.transport.AssumeCompany()
	}
	r.client = testhook.NewClient(r.transport, "me", func(int64, testhook.Lose) {}).(*leasehold.Client)
	t.Cleanup(func() {
		ended, cancel := context.WithCancel(ctx)
		cancel()
		_ = r.client.Close(ended)
	})
	return r
}

// start returns a rig whose client has already had a batch succeed.
func start(t *testing.T, changes ...func(*rig, *transport.Config)) *rig {
	r := newRig(t, changes...)
	r.transport.AssumeBatchSucceeded()
	return r
}

func (r *rig) serve() *url.URL {
	testEnded := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, in *http.Request) {
		if in.Header.Get("Rig") != r.id {
			return // A clean-up of an earlier test is still retrying, and its port has been reused.
		}
		data, _ := io.ReadAll(in.Body)
		got := &request{route: in.URL.Path, body: string(data), header: in.Header.Clone()}
		got.header.Set("Host", "http://"+in.Host)
		got.answers = make(chan http.HandlerFunc, 1)
		if json.Unmarshal(data, got) != nil {
			return // It is a probe.
		}
		r.requests <- got
		select {
		case answer := <-got.answers:
			answer(w, in)
		case <-testEnded:
		}
	}))
	r.Cleanup(server.Close)
	r.Cleanup(func() { close(testEnded) })
	base, _ := url.Parse(server.URL)
	return base
}

// String is like "acquire a" for a single call, and "[release a, acquire b]" for a batch.
func (q *request) String() string {
	if q.route != "/v1/batch" {
		return strings.TrimSuffix(strings.TrimPrefix(q.route, "/v1/"), "-lock") + " " + q.Resource
	}
	var names []string
	for _, op := range q.Operations {
		names = append(names, op.Op+" "+op.Resource)
	}
	return "[" + strings.Join(names, ", ") + "]"
}

func (q *request) answer(status int, body string, header ...string) {
	q.answers <- func(w http.ResponseWriter, _ *http.Request) {
		if len(header) > 0 {
			w.Header().Set(header[0], header[1])
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

func (q *request) results(results ...string) { q.answer(200, list(results...)) }

// succeed gives a single call the answer that it hopes for.
func (q *request) succeed() {
	switch q.route {
	case "/v1/acquire-lock":
		q.answer(200, grant(q.Resource))
	case "/v1/withdraw":
		q.answer(200, fmt.Sprintf(`{"request_id":%q,"was":"unknown"}`, q.RequestID))
	default:
		q.answer(200, `{"released":true}`)
	}
}

func list(results ...string) string { return `{"results":[` + strings.Join(results, ",") + `]}` }

func grant(lock string) string {
	const rest = `"client_id":"me","mode":"exclusive","ttl_ms":3600000,"valid_for_ms":3600000`
	return fmt.Sprintf(`{"resource":%q,"token":7,%s}`, lock, rest)
}

func granted(lock string) string { return `{"status":200,"grant":` + grant(lock) + `}` }

func problem(code string) string {
	return fmt.Sprintf(`{"type":"urn:leasehold:problem:%s","code":%[1]q}`, code)
}

func refused(status int, code string) string {
	return fmt.Sprintf(`{"status":%d,"problem":%s}`, status, problem(code))
}

// expect returns the next requests in the order of their names. They may arrive in any order.
func (r *rig) expect(names ...string) []*request {
	r.Helper()
	arrived := map[string]*request{}
	for range names {
		next := expect.Receive(r, r.requests)
		arrived[next.String()] = next
	}
	var requests []*request
	for _, name := range names {
		if arrived[name] == nil {
			r.Fatalf("got the requests %v, want %q", arrived, names)
		}
		requests = append(requests, arrived[name])
	}
	return requests
}

func (r *rig) next(name string) *request {
	r.Helper()
	return r.expect(name)[0]
}

func (r *rig) succeed(names ...string) {
	r.Helper()
	for _, request := range r.expect(names...) {
		request.succeed()
	}
}

// call is a call that runs in the background.
type call <-chan error

func inBackground(work func() error) call {
	result := make(chan error, 1)
	go func() { result <- work() }()
	return result
}

func (r *rig) ends(c call, want error) {
	r.Helper()
	expect.Is(r, expect.Receive(r, c), want)
}

func (r *rig) acquire(ctx context.Context, lock string, options leasehold.Options) call {
	return inBackground(func() error {
		_, err := r.client.Acquire(ctx, lock, options)
		return err
	})
}

func (r *rig) release(lock string) call {
	grant := api.GrantID{Resource: lock, Token: 7}
	// A release that outlived its test would go on retrying, and take CPU time from later tests.
	ctx, cancel := context.WithCancel(ctx)
	r.Cleanup(cancel)
	return inBackground(func() error {
		return r.transport.Release(ctx, api.Report{GrantID: grant}, time.Now().Add(time.Hour))
	})
}

// occupy makes one more request young. The function that it returns ends that, and leaves nothing.
func (r *rig) occupy() (end func()) {
	r.Helper()
	r.blockCount++
	lock := fmt.Sprint("busy", r.blockCount)
	blocker := r.acquire(ctx, lock, patient)
	open := r.next("acquire " + lock)
	return func() {
		open.answer(403, problem("forbidden"))
		r.ends(blocker, leasehold.ErrDenied)
	}
}

// block makes calls queue up, until the function that it returns is called.
func (r *rig) block() (unblock func()) {
	r.Helper()
	first, second := r.occupy(), r.occupy()
	return func() {
		first()
		second()
	}
}

// queued waits until the queue has that length, and returns the call.
func (r *rig) queued(length int, c call) call {
	r.Helper()
	expect.Eventually(r, func() bool { return r.transport.Queued() == length })
	return c
}

// pair opens a batch with an acquire of "a" and a release of "b".
func (r *rig) pair(ctx context.Context) (batch *request, acquire, release call) {
	r.Helper()
	unblock := r.block()
	acquire = r.queued(1, r.acquire(ctx, "a", patient))
	release = r.queued(2, r.release("b"))
	unblock()
	return r.next("[release b, acquire a]"), acquire, release
}

// close expects that the client has nothing more to send.
func (r *rig) close() {
	r.Helper()
	expect.NoError(r, r.client.Close(ctx))
	expect.Equal(r, len(r.requests), 0)
}
