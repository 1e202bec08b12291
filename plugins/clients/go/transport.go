package leasehold

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

const (
	attemptMax = 5 * time.Second
	// A probe's pause and its time-out. Both fit into the 3 s that a place in line outlives its node.
	probe = time.Second
	// How long the search for the leader passes over a server that has failed.
	avoid = 30 * time.Second
)

var (
	otherServer = []string{"no_leader", "outcome_unknown", "shutting_down", "not_ready", "storage_full"}
	// A policy has failed on this very request. Repeats would get the caller held back.
	policyFailed = []string{"trap", "cpu", "memory", "stack", "bad_value", "held_back"}
)

type body map[string]any

type server struct {
	url      string
	failed   time.Time
	waits    map[*http.Request]context.CancelFunc
	isProbed bool
}

// transport calls the servers, with failover and retries.
type transport struct {
	http           http.RoundTripper
	servers        []*server
	credentialFile string

	mutex      sync.Mutex
	current    int
	credential string
	readAt     time.Time
}

func cleanCredential(text string) (string, bool) {
	text = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	return text, text != "" && !strings.ContainsFunc(text, func(it rune) bool { return it < '!' || it > '~' })
}

// readCredential leaves the last text in use if the file cannot be read now.
func (t *transport) readCredential() string {
	var data []byte
	if info, err := os.Stat(t.credentialFile); err == nil && info.Mode().IsRegular() {
		data, _ = os.ReadFile(t.credentialFile)
	}
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if text, ok := cleanCredential(string(data)); ok {
		t.credential = text
	}
	return t.credential
}

func (t *transport) choose() (int, string) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if t.credentialFile != "" && time.Since(t.readAt) > 5*time.Second {
		t.readAt = time.Now()
		go t.readCredential()
	}
	return t.current, t.credential
}

// call repeats a request that is safe to repeat. It returns when the answered one was sent.
func (t *transport) call(ctx context.Context, path string, request func() body, deadline time.Time, answer any) (clock.Instant, *Error) {
	count := len(t.servers)
	for failures := 1; ; failures++ {
		// With several servers it starts short, so that a frozen one leaves time for the others.
		rounds := min((failures-1)/count, 4)
		patience := min(time.Second<<rounds, attemptMax)
		if count == 1 {
			patience = attemptMax
		}
		before, _ := t.choose()
		sent, failure := t.attempt(ctx, path, request(), min(patience, max(time.Until(deadline), ms(50))), answer)
		if failure == nil {
			return sent, nil
		} else if failure.wasRepeated = failures > 1; !failure.isTransient {
			return sent, failure
		}
		pause := failure.retryAfter() + rand.N(ms(30)<<rounds)
		if after, _ := t.choose(); after != before && failures%count != 0 {
			pause = 0
		}
		if pause >= time.Until(deadline) || !sleep(ctx, pause) {
			return sent, failure
		}
	}
}

func (t *transport) attempt(ctx context.Context, path string, fields body, patience time.Duration, answer any) (clock.Instant, *Error) {
	at, credential := t.choose()
	wait, _ := fields["wait_ms"].(int64)
	limited, cancel := context.WithTimeout(ctx, ms(wait)+patience)
	defer cancel()
	data, _ := json.Marshal(fields) // Strings and numbers cannot fail.
	request, err := http.NewRequestWithContext(limited, "POST", t.servers[at].url+path, bytes.NewReader(data))
	if err != nil {
		return clock.Instant{}, &Error{kind: ErrInvalid, Detail: err.Error()}
	}
	announced := max(patience.Milliseconds(), 1)
	if wait > 0 {
		announced = wait + 250
		defer t.probeDuring(t.servers[at], request, cancel)()
	}
	request.Header = http.Header{"Content-Type": {"application/json"}, "User-Agent": {"leasehold-go"}}
	request.Header.Set("Leasehold-Timeout-Ms", strconv.FormatInt(announced, 10))
	if credential != "" {
		request.Header.Set("Authorization", "Bearer "+credential)
	}
	// An earlier start of the validity is safe, and a later one is not.
	sent := clock.Now()
	response, text, err := t.exchange(request)
	if err != nil {
		if ctx.Err() == nil {
			t.leave(at, true)
		}
		return sent, &Error{kind: ErrUnavailable, Detail: t.servers[at].url + ": " + err.Error(), isTransient: true}
	}
	status := response.StatusCode
	problem := &Error{kind: kindOf(status)}
	if status != 200 {
		answer = problem
	}
	if json.Unmarshal(text, answer) != nil || (status != 200 && problem.Code == "") {
		t.leave(at, true)
		seconds, _ := strconv.ParseInt(response.Header.Get("Retry-After"), 10, 32)
		detail := fmt.Sprintf("%s: the answer, %d, is not from Leasehold", t.servers[at].url, status)
		isTransient := slices.Contains([]int{429, 502, 503, 504}, status)
		return sent, &Error{kind: ErrUnavailable, Detail: detail, RetryAfterMs: seconds * 1000, isTransient: isTransient}
	}
	if hasFailed := slices.Contains(otherServer, problem.Code); hasFailed || response.Header.Get("Leasehold-Leader") != "" {
		t.leave(at, hasFailed)
	}
	if status == 200 {
		return sent, nil
	}
	problem.isTransient = (status == 401 && t.readCredential() != credential) ||
		((status == 408 || status == 503) && !slices.Contains(policyFailed, problem.Reason))
	return sent, problem
}

func (t *transport) exchange(request *http.Request) (*http.Response, []byte, error) {
	response, err := t.http.RoundTrip(request)
	if err != nil {
		return nil, nil, err
	}
	text, err := io.ReadAll(io.LimitReader(response.Body, 1<<22))
	return response, text, errors.Join(err, response.Body.Close())
}

// leave goes on to the next server. One that has forwarded a request does not lead.
func (t *transport) leave(at int, hasFailed bool) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if hasFailed {
		t.servers[at].failed = time.Now()
	}
	if t.current != at {
		return
	}
	longest := time.Duration(-1)
	for step := range t.servers {
		next := (at + 1 + step) % len(t.servers)
		if ago := min(time.Since(t.servers[next].failed), avoid); ago > longest {
			t.current, longest = next, ago
		}
	}
}

// probeDuring tells a silent wait from a frozen server, with one loop for all waits.
func (t *transport) probeDuring(s *server, wait *http.Request, cancel context.CancelFunc) (done func()) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	s.waits[wait] = cancel
	if len(t.servers) > 1 && !s.isProbed {
		s.isProbed = true
		go t.probe(s)
	}
	return func() {
		t.mutex.Lock()
		defer t.mutex.Unlock()
		delete(s.waits, wait)
	}
}

func (t *transport) probe(s *server) {
	for isProbed := true; isProbed; {
		time.Sleep(probe)
		ctx, cancel := context.WithTimeout(context.Background(), probe)
		if request, err := http.NewRequestWithContext(ctx, "GET", s.url+"/livez", nil); err == nil {
			_, _, _ = t.exchange(request) // Any answer is a sign of life.
		}
		t.mutex.Lock()
		if ctx.Err() != nil {
			for _, hangUp := range s.waits {
				hangUp()
			}
		}
		isProbed = len(s.waits) > 0
		s.isProbed = isProbed
		t.mutex.Unlock()
		cancel()
	}
}

// sleep returns false if the context ends first.
func sleep(ctx context.Context, pause time.Duration) bool {
	select {
	case <-time.After(pause):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
