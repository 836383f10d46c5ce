package harness

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/mail"
)

// Customer is a customer with a server that goes on and off.
type Customer struct {
	Login      mail.Login
	Addr       string // where it listens
	extensions []string
	ledger     *Ledger

	mu       sync.Mutex // guards all below
	listener net.Listener
	conns    map[*CustomerConn]bool
	wg       sync.WaitGroup
	draining atomic.Bool // says 421 at the next MAIL
}

// CustomerConn is one connection to a customer's server.
type CustomerConn struct {
	net.Conn
	OpenedAt time.Time

	mu        sync.Mutex // guards cut
	abortedAt time.Time  // when the customer hung up without a word
}

// AbortedAt is when the customer hung up without a word; zero: he did not.
func (cc *CustomerConn) AbortedAt() time.Time {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	return cc.abortedAt
}

// NewCustomer makes number i, who is off: login c0 and on.
func NewCustomer(l *Ledger, i int, addr string) *Customer {
	return &Customer{Login: mail.Login(fmt.Sprintf("c%d", i)), Addr: addr, ledger: l, conns: map[*CustomerConn]bool{},
		extensions: [][]string{{"PIPELINING", "CHUNKING"}, {"PIPELINING"}, {"8BITMIME"}}[i%3]}
}

// Close takes the server away and waits until nothing of it runs.
func (c *Customer) Close() { c.Stop(true); c.wg.Wait() }

// ConnCount counts the connections to the server.
func (c *Customer) ConnCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.conns)
}

// Start lets the server listen; nothing happens if it does.
func (c *Customer) Start() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.listener != nil {
		return nil
	}
	c.draining.Store(false)
	l, err := listenWithRetry(c.Addr)
	if err != nil {
		return fmt.Errorf("the server of customer %s cannot start: %w", c.Login, err)
	}
	c.listener = l
	c.wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			cc := &CustomerConn{Conn: conn, OpenedAt: time.Now()}
			c.mu.Lock()
			c.conns[cc] = true
			c.mu.Unlock()
			c.wg.Go(func() {
				c.serve(cc)
				conn.Close()
				c.mu.Lock()
				delete(c.conns, cc)
				c.mu.Unlock()
			})
		}
	})
	return nil
}

// Stop takes the server away; abruptly: in the middle of what it does.
func (c *Customer) Stop(abort bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.listener != nil {
		c.listener.Close()
		c.listener = nil
	}
	if !abort {
		c.draining.Store(true)
		return
	}
	for cc := range c.conns {
		cc.mu.Lock()
		if cc.abortedAt.IsZero() {
			cc.abortedAt = time.Now()
		}
		cc.mu.Unlock()
		cc.Close()
	}
}

// ToggleCustomers lets customers go on and off until stop is closed, or one cannot go on.
func ToggleCustomers(customers []*Customer, r *rand.Rand, stop chan struct{}) error {
	for {
		c := customers[r.IntN(len(customers))]
		if r.IntN(3) > 0 {
			if err := c.Start(); err != nil {
				return err
			}
		} else {
			c.Stop(r.IntN(2) == 0)
		}
		select {
		case <-stop:
			return nil
		case <-time.After(time.Duration(20+r.IntN(200)) * time.Millisecond):
		}
	}
}

// serve enters in the ledger what comes.
func (c *Customer) serve(cc *CustomerConn) {
	sink := SMTPSink{Extensions: c.extensions, ShuttingDown: c.draining.Load, OnMessage: func(m ReceivedMessage) {
		var to []string
		for _, arg := range m.To {
			a, _, _ := strings.Cut(strings.TrimPrefix(arg, "TO:<"), ">")
			to = append(to, a)
		}
		c.ledger.RecordDelivery(to, m.Body, cc)
	}}
	sink.Serve(cc)
}
