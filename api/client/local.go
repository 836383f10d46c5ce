package client

import (
	"io"
	"net/http"
	"sync"
)

// localTransport passes requests to a handler in the same process. The response is streamed through a pipe, so the
// handler produces only as much of a list as the client reads.
type localTransport struct {
	h          http.Handler
	remoteAddr string
}

var _ http.RoundTripper = localTransport{}

// RoundTrip implements http.RoundTripper.
func (t localTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.RemoteAddr, r.RequestURI = t.remoteAddr, r.URL.RequestURI()
	if r.Body == nil {
		r.Body = http.NoBody
	}
	pr, pw := io.Pipe()
	w := &pipeResponseWriter{header: http.Header{}, body: pw, headerDone: make(chan struct{})}
	var panicked any
	go func() {
		defer func() {
			panicked = recover()
			w.sendHeader(http.StatusOK)
			if panicked != nil {
				pw.CloseWithError(io.ErrUnexpectedEOF)
				return
			}
			pw.Close()
		}()
		t.h.ServeHTTP(w, r)
	}()
	select {
	case <-w.headerDone:
	case <-r.Context().Done():
		pr.CloseWithError(r.Context().Err())
		return nil, r.Context().Err()
	}
	return &http.Response{StatusCode: w.status, Status: http.StatusText(w.status), Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: w.sentHeader, Body: pr, ContentLength: -1, Request: r}, nil
}

// pipeResponseWriter is the http.ResponseWriter of a localTransport request.
type pipeResponseWriter struct {
	header http.Header
	body   *io.PipeWriter

	once       sync.Once
	status     int
	sentHeader http.Header
	headerDone chan struct{} // closed once status and sentHeader are set
}

func (w *pipeResponseWriter) sendHeader(status int) {
	w.once.Do(func() {
		w.status, w.sentHeader = status, w.header.Clone()
		close(w.headerDone)
	})
}

// Header implements http.ResponseWriter.
func (w *pipeResponseWriter) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter.
func (w *pipeResponseWriter) WriteHeader(status int) {
	if status >= 200 {
		w.sendHeader(status)
	}
}

// Write implements http.ResponseWriter.
func (w *pipeResponseWriter) Write(b []byte) (int, error) {
	w.sendHeader(http.StatusOK)
	return w.body.Write(b)
}

// Flush implements http.Flusher. The body is not buffered, so it only sends the header.
func (w *pipeResponseWriter) Flush() { w.sendHeader(http.StatusOK) }
