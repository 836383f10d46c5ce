package delivery

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// paced is a node with senders who bring mail without end, and a storm: as many
// sessions as may start do.
type paced struct {
	pace     pace
	at       time.Time
	a        Arrivals
	senders  float64
	message  func(starting float64) time.Duration // how long one takes while so many sessions start
	stored   float64
	starting float64 // summed up over the steps
	steps    int
}

func newPaced(senders int, message func(starting float64) time.Duration) *paced {
	at := time.Unix(1e9, 0)
	return &paced{pace: newPace(at, 200), at: at, senders: float64(senders), message: message}
}

// calm lets mail come in beside no session; storm, beside all that may start.
func (p *paced) calm(d time.Duration)  { p.live(d, false) }
func (p *paced) storm(d time.Duration) { p.live(d, true) }

func (p *paced) live(d time.Duration, storm bool) {
	p.stored, p.starting, p.steps = 0, 0, 0
	for range d / paceEvery {
		starting := 0.0
		if storm {
			starting = float64(p.pace.starting())
		}
		each := p.message(starting)
		n := p.senders * float64(paceEvery) / float64(each)
		p.stored += n
		p.starting += starting
		p.steps++
		p.a.Stored += uint64(n)
		p.a.Took += time.Duration(n) * each
		p.a.Waiting = int(p.senders)
		p.at = p.at.Add(paceEvery)
		p.pace.decide(p.at, p.a, storm)
	}
}

func (p *paced) mean() float64 { return p.starting / float64(p.steps) }

// busy is a node whose processor is what is scarce: each session that starts takes as
// much of it as four messages.
func busy(starting float64) time.Duration {
	return time.Duration((1 + starting/4) * float64(2*time.Millisecond))
}

func TestInAStormNewMailKeepsHalfOfItsSpeed(t *testing.T) {
	p := newPaced(16, busy)
	p.calm(10 * time.Second)
	normal := p.stored / 10
	p.storm(5 * time.Second) // it finds its measure
	p.storm(time.Minute)
	if part := p.stored / 60 / normal; part < 0.5 || part > 0.9 {
		t.Errorf("new mail has %.0f %% of its speed", part*100)
	}
	if p.mean() < 1 {
		t.Errorf("%.1f sessions start at a time", p.mean())
	}
}

func TestAStormBesideNoMailIsNotHeldBack(t *testing.T) {
	p := newPaced(16, busy)
	p.calm(10 * time.Second)
	p.storm(10 * time.Second)
	p.a.Waiting = 0
	for range 20 {
		p.at = p.at.Add(paceEvery)
		p.pace.decide(p.at, p.a, true)
	}
	if n := p.pace.starting(); n != 200 {
		t.Errorf("%d sessions may start, two seconds after the last mail", n)
	}
}

// Many commands share an fsync, so sessions cost new mail nothing there.
func TestASlowDiskKeepsNoSessionBack(t *testing.T) {
	p := newPaced(16, func(float64) time.Duration { return 20 * time.Millisecond })
	p.calm(10 * time.Second)
	p.storm(10 * time.Second)
	if n := p.pace.starting(); n != 200 {
		t.Errorf("%d sessions may start", n)
	}
}

// After an outage the node begins its life with everybody logging in.
func TestWhatIsUsualIsLearnedAlsoInTheMiddleOfAStorm(t *testing.T) {
	p := newPaced(16, busy)
	p.storm(5 * time.Second)
	p.storm(time.Minute)
	if normal, now := 16/busy(0).Seconds(), p.stored/60; now < normal/2 {
		t.Errorf("new mail has %.0f a second, of %.0f", now, normal)
	}
}

// The mail for the customers who are away came from many senders at once, so each
// message took long.
func TestWhatManySendersWereUsedToIsNotHeldAgainstFew(t *testing.T) {
	p := newPaced(64, func(starting float64) time.Duration { return 4 * busy(starting) })
	p.calm(time.Minute)
	p.senders, p.message = 16, busy
	p.storm(5 * time.Second)
	p.storm(time.Minute)
	if normal, now := 16/busy(0).Seconds(), p.stored/60; now < normal/2 {
		t.Errorf("new mail has %.0f a second, of %.0f", now, normal)
	}
}

func TestSessionsKeepAShareHoweverSlowNewMailIs(t *testing.T) {
	p := newPaced(64, func(starting float64) time.Duration {
		return time.Duration((1 + starting*starting) * float64(time.Millisecond))
	})
	p.calm(10 * time.Second)
	p.storm(9 * time.Second)
	if n := p.pace.starting(); n < 64/paceShare || n > 64/paceShare*3/2 {
		t.Errorf("%d sessions may start; a share of 1 in %d is theirs", n, paceShare)
	}
	for range 50 { // a disk that takes nothing for five seconds
		p.at, p.a.Waiting = p.at.Add(paceEvery), 64
		p.pace.decide(p.at, p.a, true)
	}
	if n := p.pace.starting(); n < paceLeast {
		t.Errorf("%d sessions may start: they starve", n)
	}
}

func TestOneLoginDoesNotWaitForThePace(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.jansen(&mx{offers: allOffers})
		w.jammed()
		w.pass(time.Minute)
		w.pusher.Pause(true)
		w.mail("jansen", "1\r\n")
		w.pusher.Pause(false)
		before := time.Now()
		w.login("jansen")
		w.pass(0)
		if w.metric("delivery_results_total", "sent") != 1 {
			t.Errorf("not delivered after %s", time.Since(before))
		}
	})
}

// jammed lets new mail wait without end.
func (w *world) jammed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.jam = func() Arrivals { return Arrivals{Waiting: 5} }
}

func TestAStormIsServedWholeWhileNewMailIsSlow(t *testing.T) {
	const customers = 300
	story(t, func(t *testing.T, w *world) {
		for i := range customers {
			w.dir.put(mail.Login(fmt.Sprintf("c%d", i)), directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}})
		}
		w.serve(jansensServer, &mx{offers: allOffers})
		w.pusher.Pause(true)
		w.jammed()
		for i := range customers {
			w.mail(fmt.Sprintf("c%d", i), "1\r\n")
		}
		claims := 0
		w.hook = func(c any) {
			if _, ok := c.(spool.Claim); ok {
				claims++
			}
		}
		w.pusher.Pause(false)
		w.pass(5 * time.Minute)
		if n := w.metric("delivery_results_total", "sent"); n != customers || claims != customers {
			t.Errorf("%d customers: %v messages sent, %d claims", customers, n, claims)
		}
		if limit := w.metric("delivery_starting_limit"); limit > paceFirst {
			t.Errorf("%v sessions may start while new mail is jammed", limit)
		}
	})
}
