package api

import (
	"cmp"
	"fmt"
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

// newAPI returns an API that serves mux. It has the middleware, but no endpoints.
func (s *Server) newAPI(mux *http.ServeMux) huma.API {
	a := humago.New(mux, huma.Config{
		OpenAPI: &huma.OpenAPI{
			Info: &huma.Info{Title: "bsmtpd", Version: s.deps.Version,
				Description: "Manage the accounts, domains, queues, delivery, logins and audit log of a bsmtpd node. " +
					"Lists are returned as JSON lines, one value per line. A final line {\"problem\":…} means that the list is incomplete."},
			Components: &huma.Components{
				Schemas:         huma.NewMapRegistry("#/components/schemas/", schemaName),
				SecuritySchemes: map[string]*huma.SecurityScheme{"bearer": {Type: "http", Scheme: "bearer"}},
			},
		},
		Formats:                      map[string]huma.Format{"application/json": lenientJSONFormat(), "json": lenientJSONFormat()},
		DefaultFormat:                "application/json",
		RejectUnknownQueryParameters: true,
		Transformers:                 []huma.Transformer{endpoint.TransformError},
	})
	a.UseMiddleware(s.checkScope, s.catchUp, s.recheckSession, s.checkAccount)
	return a
}

// buildHandlers returns the root handlers for the admin socket and the TCP listener.
func (s *Server) buildHandlers() (admin, tcp http.Handler) {
	apiMux := http.NewServeMux()
	endpoints := endpoint.NewLazyAPI(apiMux, s.newAPI)
	s.registerAll(endpoints)
	s.operations = endpoints.Operations
	apiMux.HandleFunc("/", unknownEndpoint)

	apiHandler := endpoint.ExtractStaleParam(apiMux)
	doc := sync.OnceValue(s.newOpenAPIDocument)
	s.local = s.withClientAddr(s.requireToken(apiHandler))
	metrics := func() http.Handler { // one for each listener, so that TCP clients cannot block the admin socket
		return promhttp.HandlerFor(s.deps.Metrics.Gatherer(), promhttp.HandlerOpts{MaxRequestsInFlight: 4, Timeout: 30 * time.Second})
	}
	tcpMux := http.NewServeMux()
	s.registerPublic(tcpMux, doc)
	tcpMux.Handle("GET /metrics", s.guardMetrics(metrics()))
	tcpMux.Handle(wire.Prefix+"/", s.local)
	tcpMux.HandleFunc("/api/", unknownEndpoint) // an API client would mistake a portal page for its response
	tcpMux.HandleFunc("/api", unknownEndpoint)
	tcpMux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if p := s.portal.Load(); p != nil {
			(*p).ServeHTTP(w, r)
			return
		}
		s.local.ServeHTTP(w, r)
	})

	if tcp = tcpMux; s.deps.WithAutoconfig != nil {
		tcp = s.deps.WithAutoconfig(tcp)
	}

	socketMux := http.NewServeMux()
	s.registerPublic(socketMux, doc)
	socketMux.Handle("GET /metrics", metrics())
	socketMux.HandleFunc("GET /debug/pprof/", pprof.Index)
	socketMux.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
	socketMux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	socketMux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	socketMux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	socketMux.Handle("/", withSocketCaller(markBusy(apiHandler)))
	return s.wrapHandler("socket", socketMux), s.wrapHandler("tcp", s.trackClient(tcp))
}

func unknownEndpoint(w http.ResponseWriter, r *http.Request) {
	endpoint.WriteProblem(w, mail.Failf(mail.NotFound, "unknown endpoint %s %s; see %s/openapi.json", r.Method, r.URL.Path, wire.Prefix))
}

// openAPIDocument holds the encoded OpenAPI document. It is generated on first use, because that takes longer than
// the rest of startup. huma's own endpoint is not used, because it generates the document without locking.
type openAPIDocument struct{ json, yaml []byte }

func (s *Server) newOpenAPIDocument() openAPIDocument {
	a := s.newAPI(http.NewServeMux())
	s.registerAll(a)
	describeJSONLines(a.OpenAPI())
	a.OpenAPI().Components.Schemas.Map()["Problem"].Properties["code"].Description = endpoint.DescribeCodes()
	js, err := a.OpenAPI().MarshalJSON()
	if err != nil {
		panic("api: cannot generate the OpenAPI document: " + err.Error())
	}
	yaml, err := a.OpenAPI().YAML()
	if err != nil {
		panic("api: cannot generate the OpenAPI document: " + err.Error())
	}
	return openAPIDocument{js, yaml}
}

// registerPublic registers the endpoints that need no token.
func (s *Server) registerPublic(mux *http.ServeMux, doc func() openAPIDocument) {
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if reasons := s.deps.NotReady(); len(reasons) > 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprintln(w, strings.Join(reasons, "\n"))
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

// wrapHandler is the outermost middleware. It sets deadlines, counts requests and recovers from panics.
func (s *Server) wrapHandler(listenerName string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rw := &statusRecorder{ResponseWriter: w}
		s.resources.streams.ApplyReadTimeout(w, r)
		if !strings.HasPrefix(r.URL.Path, "/debug/pprof/") { // a profile runs for as long as the client requests
			http.NewResponseController(w).SetWriteDeadline(time.Now().Add(s.config().WriteTimeout))
		}
		defer func() {
			if p := recover(); p != nil {
				if p == http.ErrAbortHandler {
					panic(p)
				}
				s.metrics.panics.Inc()
				s.log.Error("API handler panicked", "method", r.Method, "path", r.URL.Path, "panic", p, "stack", string(debug.Stack()))
				if rw.status == 0 {
					endpoint.WriteProblem(rw, mail.Fail(mail.Other, "internal error; see the server log for details"))
				} else {
					panic(http.ErrAbortHandler) // so that the client does not mistake the response for complete
				}
			}
			s.metrics.requests.WithLabelValues(listenerName, fmt.Sprintf("%dxx", max(rw.status, 200)/100)).Inc()
		}()
		next.ServeHTTP(rw, r)
	})
}

// statusRecorder records the response's status code.
type statusRecorder struct {
	http.ResponseWriter
	status int
}

func (w *statusRecorder) WriteHeader(status int) {
	w.status = cmp.Or(w.status, status)
	w.ResponseWriter.WriteHeader(status)
}

func (w *statusRecorder) Write(b []byte) (int, error) {
	w.status = cmp.Or(w.status, http.StatusOK)
	return w.ResponseWriter.Write(b)
}

// Unwrap lets http.ResponseController reach the connection.
func (w *statusRecorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }
