package strict

import (
	"net"
	"sync"
	"time"
)

// ATRNHandler takes over the connection after ATRN has reversed the client and server roles (RFC 2645). It returns
// when it has finished with the connection. When stop is closed, it should end the session promptly but cleanly.
type ATRNHandler func(c net.Conn, stop <-chan struct{})

// atrnSession holds the stop signal of a running ATRNHandler.
type atrnSession struct {
	stop chan struct{}
	once sync.Once
}

func (s *atrnSession) requestStop() { s.once.Do(func() { close(s.stop) }) }

// runATRN flushes the reply and passes the connection to handler. The handler runs even if the flush fails, because
// it is waiting for the connection and will detect the failure.
func (c *Conn) runATRN(handler ATRNHandler) {
	s := &atrnSession{stop: make(chan struct{})}
	c.atrn.Store(s)
	if c.stopped.Load() {
		s.requestStop()
	}
	c.flush()
	c.conn.SetDeadline(time.Time{})
	handler(c.conn, s.stop)
	c.mode, c.readErr = modeClosed, nil
}
