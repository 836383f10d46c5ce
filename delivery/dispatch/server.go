package dispatch

import (
	"net/http"

	"bsmtpd/delivery"
)

// Server handles the dispatch RPCs from other nodes. Requests may arrive before the node's components have been
// created.
type Server struct {
	Node       string                  // this node's name
	Pusher     func() *delivery.Pusher // returns nil until the Pusher exists
	Ready      func() bool             // reports whether the node accepts sessions
	Dispatcher func() *Dispatcher      // called only once the Pusher exists
}

// Handlers returns the RPC handlers, keyed by http.ServeMux pattern.
func (s Server) Handlers() map[string]http.Handler {
	return map[string]http.Handler{
		pushPath:                streamHandler{s.runner},
		"POST " + idleQueryPath: http.HandlerFunc(s.serveIdleQuery),
	}
}

// runner returns the Pusher, or nil if the node does not accept sessions yet.
func (s Server) runner() sessionRunner {
	if p := s.Pusher(); p != nil && s.Ready() {
		return p
	}
	return nil
}
