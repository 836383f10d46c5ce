package delivery

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// site is a customer's server that scans mail, behind a line.
type site struct {
	extensions []string
	bits       int // per second
	roundTrip  time.Duration
	scanTime   time.Duration
	scanners   int  // messages that it scans at a time; 0 means 10
	isSerial   bool // a connection does not receive data while its last message is scanned

	f        *fixture
	mx       *fakeMX
	served   []*mxConn  // see allowConnections; guarded by mx.mu
	mu       sync.Mutex // guards what follows
	arrivals []arrivedMessage
	queued   int
}

type arrivedMessage struct {
	number int
	at     time.Time
}

// scannerSite returns a site on a fast line that scans each message for half a second.
func scannerSite() *site {
	return &site{extensions: allExtensions, bits: 100e6, roundTrip: 10 * time.Millisecond, scanTime: 500 * time.Millisecond}
}

// addSite makes s the server of the account jansen. options are those of its route.
func (f *fixture) addSite(s *site, options string) *site {
	s.f = f
	f.net.setBandwidth(s.bits, s.roundTrip)
	line := f.net.up
	if s.isSerial {
		f.net.up = nil
	}
	scanners := make(chan struct{}, cmp.Or(s.scanners, 10))
	s.mx = &fakeMX{extensions: s.extensions, onData: func(_ *mxConn, m *receivedMessage) string {
		for left := len(m.body); s.isSerial && left > 0; left -= 8192 {
			time.Sleep(time.Until(line.transmit(min(left, 8192))))
		}
		scanners <- struct{}{}
		time.Sleep(s.scanTime)
		<-scanners
		number, _, _ := strings.Cut(m.body, "\r\n")
		n, _ := strconv.Atoi(number)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.arrivals = append(s.arrivals, arrivedMessage{n, time.Now()})
		return "250 ok"
	}}
	route, err := nexthop.Parse("192.0.2.10" + options)
	if err != nil {
		f.t.Fatal(err)
	}
	f.dir.putAccount("jansen", directory.Account{Route: route})
	f.serve(customerAddr, s.mx)
	f.advance(time.Second)
	return s
}

// oneConnection is the setting for tests of a single connection's pipeline.
func oneConnection(c *Config) { c.ConnectionsPerAccount = 1 }

// send queues a message from the nth sender. Its body begins with its number, which counts from 0.
func (s *site) send(sender, size int) {
	body := fmt.Sprint(s.queued, "\r\n", strings.Repeat(strings.Repeat("x", 62)+"\r\n", size/64))
	s.f.enqueue(customerQueue, mail.Envelope{From: mail.Address(fmt.Sprintf("s%d@example.net", sender))}, body, "info@jansen.example")
	s.queued++
}

// drain queues messages of the given sizes from different senders, and returns the wait of each in order of delivery.
func (s *site) drain(sizes ...int) []time.Duration {
	return s.drainAfter(func() {
		for i, size := range sizes {
			s.send(i, size)
		}
	})
}

// drainAfter is like drain for the mail that queue sends.
func (s *site) drainAfter(queue func()) (waits []time.Duration) {
	s.f.t.Helper()
	s.f.scheduler.Pause(true)
	s.arrivals, s.queued = nil, 0
	s.mx.mu.Lock()
	s.mx.maxOpen, s.mx.conns = 0, 0
	s.mx.mu.Unlock()
	queue()
	start := time.Now()
	s.f.scheduler.Pause(false)
	for s.f.accountQueue("jansen").Messages > 0 && time.Since(start) < 15*time.Minute {
		s.f.advance(time.Second)
	}
	s.f.advance(5 * time.Second)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.arrivals) != s.queued {
		s.f.t.Fatalf("%d of %d messages arrived", len(s.arrivals), s.queued)
	}
	for _, a := range s.arrivals {
		waits = append(waits, a.at.Sub(start))
	}
	return waits
}

// order returns the numbers of the delivered messages.
func (s *site) order() (numbers []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range s.arrivals {
		numbers = append(numbers, a.number)
	}
	return numbers
}

// mailSizes returns n sizes with a log-normal distribution.
func mailSizes(seed uint64, n, median int) (sizes []int) {
	r := rand.New(rand.NewPCG(seed, 0))
	for range n {
		sizes = append(sizes, 300+int(float64(median)*math.Exp(0.8*r.NormFloat64())))
	}
	return sizes
}

func equalSizes(n, size int) []int { return slices.Repeat([]int{size}, n) }
