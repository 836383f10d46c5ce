package api

import (
	"fmt"
	"io"
	"net/http"
	"net/http/pprof"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// handlers builds what stands behind the two doors.
func (s *Server) handlers() (admin, tcp http.Handler) {
	calls := http.NewServeMux()
	a := humago.New(calls, huma.Config{
		OpenAPI: &huma.OpenAPI{
			Info: &huma.Info{Title: "bsmtpd", Version: s.deps.Version,
				Description: "Manage the accounts, domains, queues, delivery, logins and audit log of a bsmtpd node. " +
					"Lists are returned as JSON lines, one value per line. A final line {\"problem\":…} means that the list is incomplete."},
			Components: &huma.Components{
				Schemas:         huma.NewMapRegistry("#/components/schemas/", huma.DefaultSchemaNamer),
				SecuritySchemes: map[string]*huma.SecurityScheme{"bearer": {Type: "http", Scheme: "bearer"}},
			},
		},
		Formats:                      map[string]huma.Format{"application/json": asWritten(), "json": asWritten()},
		DefaultFormat:                "application/json",
		RejectUnknownQueryParameters: true,
		Transformers:                 []huma.Transformer{endpoint.TransformError},
	})
	a.UseMiddleware(s.checkScope(a), s.catchUp(a), s.lookAgain(a), s.checkAccount(a))
	s.registerAll(a)
	calls.HandleFunc("/", noCall)

	taken := endpoint.ExtractStaleParam(calls)
	doc := sync.OnceValue(func() document { return newDocument(a) })
	s.local = s.withFrom(s.bearer(taken))
	metrics := func() http.Handler { // one for each listener, so that TCP clients cannot block the admin socket
		return promhttp.HandlerFor(s.deps.Metrics.Gatherer(), promhttp.HandlerOpts{MaxRequestsInFlight: 4, Timeout: 30 * time.Second})
	}
	open := http.NewServeMux()
	s.openPages(open, doc)
	open.Handle("GET /metrics", s.guardMetrics(metrics()))
	open.Handle(wire.Prefix+"/", s.local)
	open.HandleFunc("/api/", noCall) // a program that is led to a page takes that for its answer
	open.HandleFunc("/api", noCall)
	open.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if p := s.pages.Load(); p != nil {
			(*p).ServeHTTP(w, r)
			return
		}
		s.local.ServeHTTP(w, r)
	})

	own := http.NewServeMux()
	s.openPages(own, doc)
	own.Handle("GET /metrics", metrics())
	own.HandleFunc("GET /debug/pprof/", pprof.Index)
	own.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
	own.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	own.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	own.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	own.Handle("/", socketCaller(atWork(taken)))
	return s.guard("socket", own), s.guard("tcp", s.trackClient(open))
}

func noCall(w http.ResponseWriter, r *http.Request) {
	endpoint.WriteProblem(w, http.StatusNotFound, mail.NotFound, fmt.Sprintf("unknown endpoint %s %s; see %s/openapi.json", r.Method, r.URL.Path, wire.Prefix))
}

// document is the OpenAPI document. It is made when it is first asked for: that
// takes longer than the rest of a start. (huma's own page would make it without a
// lock.)
type document struct{ json, yaml []byte }

func newDocument(a huma.API) document {
	describeRows(a.OpenAPI())
	js, err := a.OpenAPI().MarshalJSON()
	if err != nil {
		panic("api: cannot generate the OpenAPI document: " + err.Error())
	}
	yaml, err := a.OpenAPI().YAML()
	if err != nil {
		panic("api: cannot generate the OpenAPI document: " + err.Error())
	}
	return document{js, yaml}
}

// openPages need no token.
func (s *Server) openPages(mux *http.ServeMux, doc func() document) {
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if why := s.deps.NotReady(); len(why) > 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprintln(w, strings.Join(why, "\n"))
			return
		}
		fmt.Fprintln(w, "ok")
	})
	mux.HandleFunc("GET "+wire.Prefix+"/openapi.json", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/openapi+json")
		w.Write(doc().json)
	})
	mux.HandleFunc("GET "+wire.Prefix+"/openapi.yaml", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/openapi+yaml")
		w.Write(doc().yaml)
	})
}

// guard is the top of every call: deadlines, the counter, and the end of a panic.
func (s *Server) guard(door string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rw := &response{ResponseWriter: w}
		cfg := s.config()
		rc := http.NewResponseController(w)
		if r.Body != http.NoBody {
			rc.SetReadDeadline(time.Now().Add(cfg.ReadTimeout))
			r.Body = wholeBody{r.Body, rc}
		}
		if !strings.HasPrefix(r.URL.Path, "/debug/pprof/") { // a profile takes as long as it is asked to
			rc.SetWriteDeadline(time.Now().Add(cfg.WriteTimeout))
		}
		defer func() {
			if p := recover(); p != nil {
				if p == http.ErrAbortHandler {
					panic(p)
				}
				s.metrics.panics.Inc()
				s.log.Error("API handler panicked", "method", r.Method, "path", r.URL.Path, "panic", p, "stack", string(debug.Stack()))
				if rw.status == 0 {
					endpoint.WriteProblem(rw, http.StatusInternalServerError, mail.Other, "internal error; see the server log for details")
				} else {
					panic(http.ErrAbortHandler) // so that the caller does not take the answer for whole
				}
			}
			s.metrics.requests.WithLabelValues(door, fmt.Sprintf("%dxx", max(rw.status, 200)/100)).Inc()
		}()
		next.ServeHTTP(rw, r)
	})
}

// wholeBody ends the read deadline with the last byte of a request. net/http goes on reading, to hear when the caller
// leaves, and takes a deadline that passes for that: it would end the call at work.
type wholeBody struct {
	io.ReadCloser
	rc *http.ResponseController
}

// Read implements io.Reader.
func (b wholeBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.rc.SetReadDeadline(time.Time{})
	}
	return n, err
}

// response remembers the status.
type response struct {
	http.ResponseWriter
	status int
}

func (w *response) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *response) Write(b []byte) (int, error) {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	return w.ResponseWriter.Write(b)
}

// Unwrap lets http.ResponseController reach the connection.
func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }
