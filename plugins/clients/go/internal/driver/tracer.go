package main

import "net/http"

// traceKey is the key of a context's traceparent.
type traceKey struct{}

// tracer sends the trace of a request's context, as the RoundTripper of a tracing library does.
type tracer struct {
	base http.RoundTripper
}

func newTracer(base http.RoundTripper) http.RoundTripper { return tracer{base} }

func (t tracer) RoundTrip(request *http.Request) (*http.Response, error) {
	if trace, _ := request.Context().Value(traceKey{}).(string); trace != "" {
		request = request.Clone(request.Context())
		request.Header.Set("Traceparent", trace)
	}
	return t.base.RoundTrip(request)
}
