package api

import (
	"errors"
)

// Close closes the sockets opened by Listen. It is needed only if Run is never called.
func (s *Server) Close() error {
	s.resources.overview.Close()
	s.mu.Lock()
	listeners := s.listeners
	s.listeners = nil
	s.mu.Unlock()
	var errs []error
	for _, ln := range listeners {
		errs = append(errs, ln.socket.Close())
	}
	return errors.Join(errs...)
}
