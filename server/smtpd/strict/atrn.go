package strict

import (
	"net"
	"sync"
	"time"
)

// ATRNHandler has the connection after ATRN (RFC 2645): the client is the server now. It returns when it
// needs the connection no more. When stop is closed it is to end soon, but in order.
type ATRNHandler func(c net.Conn, stop <-chan struct{})

// atrnSession is a connection that somebody else has.
type atrnSession struct {
	stop chan struct{}
	once sync.Once
}

func (s *atrnSession) requestStop() { s.once.Do(func() { close(s.stop) }) }

// runATRN gives the connection away, once the client has the reply. If that cannot be sent, it is given
// all the same: whoever waits for it will see that it is broken.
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
