package main

import (
	"context"
	"net/http"
	"net/http/httptrace"
)

// traceKey is the key of a context's traceparent.
type traceKey struct{}

// withTrace also adds hooks, which keep a traced call from being combined with others.
func withTrace(ctx context.Context, trace string) context.Context {
	if trace == "" {
		return ctx
	}
	ctx = context.WithValue(ctx, traceKey{}, trace)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{})
}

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
