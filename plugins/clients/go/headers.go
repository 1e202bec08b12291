package leasehold

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// Gateways commonly refuse more.
const maxHeaderBytes = 16 << 10

var (
	headerName  = regexp.MustCompile("^[A-Za-z0-9!#$%&'*+.^_`|~-]+$")
	headerValue = regexp.MustCompile("^[\t -~]*$")
	// The client sets these, or they would change how a request is framed.
	reservedHeaders = []string{
		"Accept-Encoding",
		"Authorization",
		"Connection",
		"Content-Encoding",
		"Content-Length",
		"Content-Type",
		"Expect",
		"Host",
		"Leasehold-Correlation-Id",
		"Leasehold-Timeout-Ms",
		"Proxy-Authorization",
		"Trailer",
		"Transfer-Encoding",
		"Upgrade",
		"User-Agent",
	}
)

// headers returns a copy with canonical names. No error shows a value, which may be a secret.
func (c Config) headers() (http.Header, error) {
	checked := http.Header{}
	size := 0
	for name, values := range c.Headers {
		if err := validateHeaderName(name); err != nil {
			return nil, err
		}
		for _, value := range values {
			if !headerValue.MatchString(value) {
				return nil, fmt.Errorf("the value of the header %q is not one line of printable ASCII", name)
			}
			checked.Add(name, value)
			size += len(name) + len(value)
		}
	}
	if size > maxHeaderBytes {
		return nil, fmt.Errorf("the headers have %d bytes, and the limit is %d", size, maxHeaderBytes)
	}
	return checked, nil
}

func validateHeaderName(name string) error {
	// A whole line may have been given as the name.
	if before, value, _ := strings.Cut(name, ":"); value != "" {
		name = before + ":..."
	}
	if !headerName.MatchString(name) {
		return fmt.Errorf("%q is not the name of a header", name)
	}
	if slices.Contains(reservedHeaders, http.CanonicalHeaderKey(name)) {
		return fmt.Errorf("only the client itself may set the header %q", name)
	}
	return nil
}
