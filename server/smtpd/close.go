package smtpd

// Close closes the sockets opened by Listen. It is needed only if Run is never called.
func (s *Server) Close() error {
	s.closeListeners()
	return nil
}
