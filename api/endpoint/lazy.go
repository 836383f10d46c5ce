package endpoint

import (
	"net/http"
	"sync"

	"github.com/danielgtaylor/huma/v2"
)

// LazyAPI is a huma.API for which Group.Handle adds only the route, and builds the endpoint at its first request. The
// schemas of all endpoints take much memory, which every garbage collection would have to scan, and most nodes
// use few endpoints.
type LazyAPI struct {
	huma.API // has no endpoints

	Operations []*huma.Operation // the registered endpoints

	mux    *http.ServeMux
	newAPI func(*http.ServeMux) huma.API
}

// NewLazyAPI returns an API that adds its routes to mux. newAPI must return an API without endpoints that serves the
// given mux. Each endpoint gets its own, because huma's schema registry must not change while it validates a request.
func NewLazyAPI(mux *http.ServeMux, newAPI func(*http.ServeMux) huma.API) *LazyAPI {
	return &LazyAPI{API: newAPI(mux), mux: mux, newAPI: newAPI}
}

// addRoute adds a route whose first request calls register.
func (a *LazyAPI) addRoute(method, path string, register func(huma.API)) {
	handler := sync.OnceValue(func() http.Handler {
		mux := http.NewServeMux()
		register(a.newAPI(mux))
		return mux
	})
	a.mux.HandleFunc(method+" "+path, func(w http.ResponseWriter, r *http.Request) { handler().ServeHTTP(w, r) })
}
