package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

// couriers bring mail as real senders do: where one server does not take a message,
// because it refuses the connection, closes it, or answers 4xx, it is tried at the
// next one at once. smtp-source ends at the first refusal, and takes no times.
type couriers struct {
	addrs    []string
	sessions int           // at each address
	length   int           // of a message
	pause    time.Duration // of a session after each message
	most     int           // messages of a session over all; 0: any number
	end      chan struct{} // closed: no more

	wg sync.WaitGroup
	mu sync.Mutex // guards the rest
	tally
	seen []placed
}

// tally counts what does not go well.
type tally struct {
	unplaced int // messages that no server took when all were tried once
	refused  int // connections that were refused or closed before the end of a message
	unsure   int // of them those where the message may have been taken
	later    map[string]int
	fatal    error // what no sender tries again
}

// placed is a message that was taken.
type placed struct {
	name  string // of its sender, unlike all others
	at    int    // the place of the server in addrs
	began time.Time
	dot   time.Time // all of it was sent
	done  time.Time // the 250 to it came
	tries int
}

// perConnection messages go over a connection; then a sender asks the first server
// of its list again.
const perConnection = 100

func newCouriers(addrs []string, sessions int, pause time.Duration) *couriers {
	return &couriers{addrs: addrs, sessions: sessions, length: 4096, pause: pause, end: make(chan struct{}), tally: tally{later: map[string]int{}}}
}

// start lets all sessions begin.
func (k *couriers) start(ctx context.Context) {
	for i := range k.sessions * len(k.addrs) {
		k.wg.Go(func() {
			c := &courier{couriers: k, number: i, home: i % len(k.addrs), chance: rand.New(rand.NewPCG(7, uint64(i)))}
			c.work(ctx)
			c.quit()
		})
	}
}

// stop lets messages on their way come to their end.
func (k *couriers) stop() error {
	close(k.end)
	k.wg.Wait()
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.fatal
}

// taken gives what was taken so far.
func (k *couriers) taken() []placed {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Clone(k.seen)
}

// courier is one session: one message at a time.
type courier struct {
	*couriers
	number int
	home   int // the server that it asks first
	chance *rand.Rand

	conn net.Conn // nil: none
	r    *bufio.Reader
	at   int // the server that it is connected with
	sent int // messages over conn
}

func (c *courier) work(ctx context.Context) {
	for n := 0; c.most == 0 || n < c.most; n++ {
		select {
		case <-c.end:
			return
		case <-ctx.Done():
			return
		case <-time.After(c.pause):
		}
		p := placed{name: fmt.Sprintf("m%d-%d", c.number, n), began: time.Now()}
		if err := c.place(ctx, &p); err != nil {
			c.mu.Lock()
			c.fatal = errors.Join(c.fatal, err)
			c.mu.Unlock()
			return
		}
		if !p.done.IsZero() {
			c.mu.Lock()
			c.seen = append(c.seen, p)
			c.mu.Unlock()
		}
	}
}

// anotherRound is the pause of a sender whom no server has helped.
const anotherRound = 100 * time.Millisecond

// place brings one message to some server.
func (c *courier) place(ctx context.Context, p *placed) error {
	text := message(c.chance, c.length) + ".\r\n"
	for ctx.Err() == nil {
		first := c.home
		if c.conn != nil && c.sent < perConnection {
			first = c.at
		} else {
			c.quit()
		}
		for i := range c.addrs {
			c.at = (first + i) % len(c.addrs)
			p.tries++
			switch err := c.try(ctx, p, text); {
			case err == nil:
				return nil
			case c.note(err):
				c.hangUp()
			default:
				return err
			}
		}
		c.mu.Lock()
		c.unplaced++
		c.mu.Unlock()
		select {
		case <-time.After(anotherRound):
		case <-ctx.Done():
		}
	}
	return nil
}

// tempError is a reply of 4xx.
type tempError string

func (e tempError) Error() string { return "temporary failure: " + string(e) }

// note counts a failure; false: it is for good.
func (c *courier) note(err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	var later tempError
	var gone *net.OpError
	switch {
	case errors.As(err, &later):
		c.later[string(later)[:3]]++
	case errors.As(err, &gone), errors.Is(err, errHungUp):
		c.refused++
		if errors.Is(err, errUnsure) {
			c.unsure++
		}
	default:
		return false
	}
	return true
}

var (
	errHungUp = errors.New("the server closed the connection")
	errUnsure = errors.New("the server may have accepted the message")
)

// try brings a message to the server at hand.
func (c *courier) try(ctx context.Context, p *placed, text string) error {
	if c.conn == nil {
		conn, err := (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, "tcp", c.addrs[c.at])
		if err != nil {
			return err
		}
		c.conn, c.r, c.sent = conn, bufio.NewReader(conn), 0
		if err := errors.Join(c.say("", "220"), c.say("EHLO bench.example\r\n", "250")); err != nil {
			return err
		}
	}
	envelope := "MAIL FROM:<" + p.name + "@src.example>\r\nRCPT TO:<" + recipient + ">\r\nDATA\r\n"
	if err := c.say(envelope, "250", "250", "354"); err != nil {
		return err
	}
	p.dot = time.Now()
	if err := c.say(text, "250"); err != nil {
		var later tempError
		if !errors.As(err, &later) {
			err = errors.Join(err, errUnsure)
		}
		return err
	}
	p.at, p.done = c.at, time.Now()
	c.sent++
	return nil
}

// say is exchange with errors by which a sender knows what to do.
func (c *courier) say(what string, want ...string) error {
	c.conn.SetDeadline(time.Now().Add(time.Minute))
	if what != "" {
		if _, err := c.conn.Write([]byte(what)); err != nil {
			return err
		}
	}
	for _, w := range want {
		got, err := reply(c.r)
		switch {
		case err != nil:
			return errors.Join(errHungUp, err)
		case strings.HasPrefix(got, "4"):
			return tempError(got)
		case !strings.HasPrefix(got, w):
			return fmt.Errorf("unexpected reply %q", got)
		}
	}
	return nil
}

// quit ends a connection in good order.
func (c *courier) quit() {
	if c.conn != nil {
		c.conn.Write([]byte("QUIT\r\n"))
	}
	c.hangUp()
}

func (c *courier) hangUp() {
	if c.conn != nil {
		c.conn.Close()
	}
	c.conn = nil
}

// waits gives the milliseconds from the dot to the 250 of those that were done in a
// time, sorted.
func waits(all []placed, from, to time.Time) []float64 {
	var out []float64
	for _, p := range all {
		if !p.done.Before(from) && p.done.Before(to) {
			out = append(out, p.done.Sub(p.dot).Seconds()*1000)
		}
	}
	slices.Sort(out)
	return out
}

// laterText tells of replies by their codes.
func (t tally) laterText() string {
	var out []string
	for _, code := range slices.Sorted(maps.Keys(t.later)) {
		out = append(out, fmt.Sprintf("%s: %d", code, t.later[code]))
	}
	if len(out) == 0 {
		return "no 4xx"
	}
	return strings.Join(out, ", ")
}
