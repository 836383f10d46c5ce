package dispatch

import (
	"net/http"

	"bsmtpd/delivery"
)

// Server answers what other nodes ask of this one. They may ask before its parts are built.
type Server struct {
	Node       string                  // its name
	Pusher     func() *delivery.Pusher // nil: not built yet
	Ready      func() bool             // it takes sessions
	Dispatcher func() *Dispatcher      // looked at once there is a Pusher
}

// Handlers are the handlers, by pattern.
func (s Server) Handlers() map[string]http.Handler {
	return map[string]http.Handler{
		pushPath:                streamHandler{s.runner},
		"POST " + idleQueryPath: http.HandlerFunc(s.serveIdleQuery),
	}
}

// runner is whoever takes sessions of a leader; nil: nobody does yet.
func (s Server) runner() sessionRunner {
	if p := s.Pusher(); p != nil && s.Ready() {
		return p
	}
	return nil
}
