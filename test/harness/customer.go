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

// Customer simulates a customer's mail server, which can go online and offline. It records the messages that it
// receives in a Ledger.
type Customer struct {
	Login      mail.Login
	Addr       string // listening address
	extensions []string
	ledger     *Ledger

	mu       sync.Mutex // guards the fields below
	listener net.Listener
	conns    map[*CustomerConn]bool
	wg       sync.WaitGroup
	draining atomic.Bool // reply 421 to the next MAIL command
}

// CustomerConn is one connection to a customer's server.
type CustomerConn struct {
	net.Conn
	OpenedAt time.Time

	mu        sync.Mutex // guards abortedAt
	abortedAt time.Time
}

// AbortedAt returns when the customer's server closed the connection abruptly, or the zero time if it did not.
func (cc *CustomerConn) AbortedAt() time.Time {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	return cc.abortedAt
}

// NewCustomer returns customer number i, initially offline. The logins are c0, c1 and so on.
func NewCustomer(l *Ledger, i int, addr string) *Customer {
	return &Customer{Login: mail.Login(fmt.Sprintf("c%d", i)), Addr: addr, ledger: l, conns: map[*CustomerConn]bool{},
		extensions: [][]string{{"PIPELINING", "CHUNKING"}, {"PIPELINING"}, {"8BITMIME"}}[i%3]}
}

// Close stops the server, aborts its connections and waits for its goroutines to exit.
func (c *Customer) Close() { c.Stop(true); c.wg.Wait() }

// ConnCount returns the number of open connections to the server.
func (c *Customer) ConnCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.conns)
}

// Start starts listening. It does nothing if the server is already listening.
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

// Stop closes the listener. If abort is true, it also closes all connections immediately. Otherwise each session
// gets a 421 reply to its next MAIL command.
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

// ToggleCustomers starts and stops random customers until stop is closed or a customer fails to start.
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

// serve handles one SMTP session and records its messages in the ledger.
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
