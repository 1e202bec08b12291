// Classifies the failures of an attempt, which is one request to one server. The transport uses
// these functions to decide whether to retry, to turn to another server, to fall back from a batch
// to single requests, or to give up.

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
	// errTimeout is not context.DeadlineExceeded, which a caller would take for its own deadline.
	errTimeout = errors.New("no answer from the server in time")
	// errLeaderChanged ends an attempt at a silent server before its timeout, because another server
	// has reported a new leader. It is handled like a timeout.
	errLeaderChanged = errors.New("no answer from the server, and the leader has changed")
	// errProxyLogin stands for HTTP 407. The proxy has then not passed the request on.
	errProxyLogin = errors.New("the proxy refuses the login with HTTP 407")
	errNoTLS      = errors.New("the port does not speak TLS, so use http:// in place of https://")
	// errStale means that a batch of acquires and releases was sent on a pooled connection that had
	// already been closed. Its calls are then repeated as single requests.
	errStale = errors.New("the connection was closed")
)

// foreignError is an answer that is not from Leasehold, but for example from a gateway. It leaves
// the body out, because the body may repeat the credential.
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

// isLasting reports whether a failure points to a wrong setting, which no retry at that server can
// fix.
func isLasting(err error) bool {
	if errors.Is(err, errProxyLogin) || errors.Is(err, errNoTLS) {
		return true
	}
	if foreign, ok := errors.AsType[*foreignError](err); ok {
		return !api.IsTransientStatus(foreign.status)
	}
	_, isUnverified := errors.AsType[*tls.CertificateVerificationError](err)
	return isUnverified || isCertificateRefused(err)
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

// isRefused reports whether this answer to a batch (one request with several calls) means that the
// calls should be sent singly. That is so for 501, and for any status that a retry would get again,
// as from a gateway that does not know the route or limits the size of a body. The exception is
// Leasehold's own 401: single requests would have the same bad credential. A gateway's 401 or
// redirect does count, because the calls in the batch would otherwise fail for good.
func isRefused(failure error, status int) bool {
	_, isOwn := api.AsProblem(failure)
	isBadCredential := isOwn && status == http.StatusUnauthorized
	return status == http.StatusNotImplemented || (!api.IsTransientStatus(status) && !isBadCredential)
}

// explain adds the remedy to a failure whose cause would not show it.
func explain(err error) error {
	// Conn is set only if the server's very first bytes were not TLS.
	if record, ok := errors.AsType[tls.RecordHeaderError](err); ok && record.Conn != nil {
		return fmt.Errorf("%w: %w", errNoTLS, err)
	}
	return err
}

// isCertificateRefused reports whether the server has refused the client's certificate. It goes by
// the error's text, because crypto/tls does not export the type of a peer's alerts.
func isCertificateRefused(err error) bool {
	alert, ok := errors.AsType[*net.OpError](err)
	return ok && alert.Op == "remote error" && strings.Contains(alert.Err.Error(), "certificate")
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
