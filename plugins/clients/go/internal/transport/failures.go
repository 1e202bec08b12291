package transport

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

var (
	errMismatch = errors.New("the answer belongs to another request: " +
		"check any proxy or cache between the client and the server")
	// It is not context.DeadlineExceeded, which callers take for their own deadline.
	errTimeout = errors.New("no answer from the server in time")
	// It ends an attempt before its time-out, and has the same effect.
	errLeaderChanged = errors.New("no answer from the server, and the leader has changed")
	// It stands for a 407, with which a proxy passes nothing on.
	errProxyLogin = errors.New("the proxy refuses the login with HTTP 407")
	errNoTLS      = errors.New("the port does not speak TLS, so use http:// in place of https://")
	// Only a batch of the combiner fails with it, and its calls then go alone.
	errStale = errors.New("the connection was closed")
)

// foreignError is the answer of something else than Leasehold, such as a gateway. It leaves the
// body out, which may repeat the credential.
type foreignError struct {
	status int
	// isToConnect is set for a proxy's refusal to open a tunnel.
	isToConnect bool
}

func (e *foreignError) Error() string {
	if e.isToConnect {
		return fmt.Sprintf("the proxy refuses CONNECT with HTTP %d %s",
			e.status, http.StatusText(e.status))
	}
	return fmt.Sprintf("the answer (HTTP %d) is not from Leasehold", e.status)
}

// isLasting reports whether a failure points to a wrong configuration, which no retry mends.
func isLasting(err error) bool {
	if errors.Is(err, errProxyLogin) || errors.Is(err, errNoTLS) {
		return true
	}
	var foreign *foreignError
	if errors.As(err, &foreign) {
		return !api.IsTransientStatus(foreign.status)
	}
	var unverified *tls.CertificateVerificationError
	return errors.As(err, &unverified) || isCertificateRefused(err)
}

// saysRouteIsUnknown recognises the answers of a gateway that passes on only some routes.
func saysRouteIsUnknown(failure error, status int) bool {
	if problem, ok := api.AsProblem(failure); ok {
		return problem.Code == "not_found"
	}
	return status == http.StatusForbidden ||
		status == http.StatusNotFound ||
		status == http.StatusMethodNotAllowed
}

// isRefused reports whether single requests may succeed where a batch has got this answer. It
// serves the keeper and the combiner. A gateway's own 401 or redirect counts, because a call would
// not be retried after it.
func isRefused(failure error, status int) bool {
	_, isOwn := api.AsProblem(failure)
	isBadCredential := isOwn && status == http.StatusUnauthorized
	return status == http.StatusNotImplemented || (!api.IsTransientStatus(status) && !isBadCredential)
}

// explain adds the remedy to a failure whose cause would not show it.
func explain(err error) error {
	// The error has the connection only if the very first bytes were not TLS.
	var record tls.RecordHeaderError
	if errors.As(err, &record) && record.Conn != nil {
		return fmt.Errorf("%w: %w", errNoTLS, err)
	}
	return err
}

// isCertificateRefused goes by the text, because crypto/tls does not export a peer's alerts.
func isCertificateRefused(err error) bool {
	var alert *net.OpError
	return errors.As(err, &alert) &&
		alert.Op == "remote error" &&
		strings.Contains(alert.Err.Error(), "certificate")
}

// isServerFailure reports whether another server or connection may do better.
func isServerFailure(err error) bool {
	problem, ok := api.AsProblem(err)
	if !ok {
		return err != nil
	}
	switch problem.Code {
	case "no_leader", "outcome_unknown", "shutting_down", "not_ready", "storage_full":
		return true
	}
	return false
}

// saysHeld reports whether the service has found the lock held.
func saysHeld(err error) bool {
	problem, ok := api.AsProblem(err)
	return ok && (problem.Code == api.CodeHeld || problem.Code == api.CodeWaitTimeout)
}

// retryAfter reads the header of that name, which has seconds or a date.
func retryAfter(header http.Header) time.Duration {
	value := header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 31); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if date, err := http.ParseTime(value); err == nil {
		return min(max(time.Until(date), 0), api.Forever)
	}
	return 0
}
