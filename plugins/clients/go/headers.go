// Checks the custom HTTP headers in [Config.Headers], which go with every request to the servers.

package leasehold

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// maxHeaderBytes limits the names and values together, because gateways commonly refuse more.
const maxHeaderBytes = 16 << 10

var (
	headerName  = regexp.MustCompile("^[A-Za-z0-9!#$%&'*+.^_`|~-]+$")
	headerValue = regexp.MustCompile("^[\t -~]*$")
	// The client sets these headers, or they would change how a request is framed or answered. All
	// names that begin with Leasehold- are refused too.
	reservedHeaders = []string{
		"Accept-Encoding", "Connection", "Content-Encoding", "Content-Length", "Content-Type",
		"Expect", "Host", "If-Match", "If-None-Match", "Keep-Alive", "Te", "Trailer",
		"Transfer-Encoding", "Upgrade", "User-Agent", "Work-Exit-Code", "Work-Outcome",
	}
)

// headers checks the custom headers, and returns a copy with canonical names and without blank
// values. No error shows a value, because a value may be a secret.
func (c Config) headers(hasCredential, hasProxy bool) (http.Header, error) {
	checked := http.Header{}
	size := 0
	for name, values := range c.Headers {
		if err := validateHeaderName(name); err != nil {
			return nil, err
		}
		for _, value := range values {
			if value = strings.TrimSpace(value); value == "" {
				continue
			}
			if !headerValue.MatchString(value) {
				return nil, fmt.Errorf("the value of the header %q is not one line of printable ASCII", name)
			}
			checked.Add(name, value)
			size += len(name) + len(value)
		}
	}
	if hasCredential && checked.Get("Authorization") != "" {
		return nil, errors.New(`the header "Authorization" cannot be set beside a credential`)
	}
	if hasProxy && checked.Get("Proxy-Authorization") != "" {
		return nil, errors.New(`the header "Proxy-Authorization" cannot be set beside a Proxy`)
	}
	if size > maxHeaderBytes {
		return nil, fmt.Errorf("the headers have %d bytes, and the limit is %d", size, maxHeaderBytes)
	}
	return checked, nil
}

func validateHeaderName(name string) error {
	// The caller may have given a whole line "Name: secret" as the name. The error must not show the
	// secret.
	if before, value, _ := strings.Cut(name, ":"); value != "" {
		name = before + ":..."
	}
	if !headerName.MatchString(name) {
		return fmt.Errorf("%q is not the name of a header", name)
	}
	canonical := http.CanonicalHeaderKey(name)
	if slices.Contains(reservedHeaders, canonical) || strings.HasPrefix(canonical, "Leasehold-") {
		return fmt.Errorf("only the client itself may set the header %q", name)
	}
	return nil
}
