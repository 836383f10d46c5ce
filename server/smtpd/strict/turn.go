package strict

import (
	"net"
	"sync"
	"time"
)

// Turned has the connection after ATRN (RFC 2645): the client is the server now. It returns when it
// needs the connection no more. When stop is closed it is to end soon, but in order.
type Turned func(c net.Conn, stop <-chan struct{})

// turned is a connection that somebody else has.
type turned struct {
	stop chan struct{}
	once sync.Once
}

func (t *turned) end() { t.once.Do(func() { close(t.stop) }) }

// turn gives the connection away, once the client has the reply. If that cannot be sent, it is given
// all the same: whoever waits for it will see that it is broken.
func (c *Conn) turn(take Turned) {
	t := &turned{stop: make(chan struct{})}
	c.away.Store(t)
	if c.stopped.Load() {
		t.end()
	}
	c.flush()
	c.conn.SetDeadline(time.Time{})
	take(c.conn, t.stop)
	c.mode, c.fail = over, nil
}
