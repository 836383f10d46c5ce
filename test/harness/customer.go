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

	mu     sync.Mutex // guards all below
	l      net.Listener
	visits map[*Visit]bool
	wg     sync.WaitGroup
	polite atomic.Bool // says 421 at the next MAIL
}

// Visit is one connection to a customer's server.
type Visit struct {
	net.Conn
	Began time.Time

	mu  sync.Mutex // guards cut
	cut time.Time  // when the customer hung up without a word
}

// Cut is when the customer hung up without a word; zero: he did not.
func (v *Visit) Cut() time.Time {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.cut
}

// NewCustomer makes number i, who is off: login c0 and on.
func NewCustomer(l *Ledger, i int, addr string) *Customer {
	return &Customer{Login: mail.Login(fmt.Sprintf("c%d", i)), Addr: addr, ledger: l, visits: map[*Visit]bool{},
		extensions: [][]string{{"PIPELINING", "CHUNKING"}, {"PIPELINING"}, {"8BITMIME"}}[i%3]}
}

// Close takes the server away and waits until nothing of it runs.
func (c *Customer) Close() { c.Off(true); c.wg.Wait() }

// Visits counts the connections to the server.
func (c *Customer) Visits() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.visits)
}

// On lets the server listen; nothing happens if it does.
func (c *Customer) On() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.l != nil {
		return nil
	}
	c.polite.Store(false)
	l, err := listenAgain(c.Addr)
	if err != nil {
		return fmt.Errorf("the server of customer %s cannot start: %w", c.Login, err)
	}
	c.l = l
	c.wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			v := &Visit{Conn: conn, Began: time.Now()}
			c.mu.Lock()
			c.visits[v] = true
			c.mu.Unlock()
			c.wg.Go(func() {
				c.converse(v)
				conn.Close()
				c.mu.Lock()
				delete(c.visits, v)
				c.mu.Unlock()
			})
		}
	})
	return nil
}

// Off takes the server away; abruptly: in the middle of what it does.
func (c *Customer) Off(abruptly bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.l != nil {
		c.l.Close()
		c.l = nil
	}
	if !abruptly {
		c.polite.Store(true)
		return
	}
	for v := range c.visits {
		v.mu.Lock()
		if v.cut.IsZero() {
			v.cut = time.Now()
		}
		v.mu.Unlock()
		v.Close()
	}
}

// Live lets customers go on and off until stop is closed, or one cannot go on.
func Live(customers []*Customer, r *rand.Rand, stop chan struct{}) error {
	for {
		c := customers[r.IntN(len(customers))]
		if r.IntN(3) > 0 {
			if err := c.On(); err != nil {
				return err
			}
		} else {
			c.Off(r.IntN(2) == 0)
		}
		select {
		case <-stop:
			return nil
		case <-time.After(time.Duration(20+r.IntN(200)) * time.Millisecond):
		}
	}
}

// converse enters in the ledger what comes.
func (c *Customer) converse(v *Visit) {
	d := Dialogue{Extensions: c.extensions, Leaves: c.polite.Load, Take: func(m Taken) {
		var to []string
		for _, arg := range m.To {
			a, _, _ := strings.Cut(strings.TrimPrefix(arg, "TO:<"), ">")
			to = append(to, a)
		}
		c.ledger.Arrive(to, m.Body, v)
	}}
	d.Hold(v)
}
