package scenario

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

const day = 24 * time.Hour

// The random streams of a seed. Each dimension has its own, so that a new one leaves the others unchanged.
const (
	backlogStream = iota
	wordingStream
	routeStream
	lengthStream
	relapseStream
	spfStream
	defenseStream
)

// Vary adds what needs a Running clock to the scenario of a seed: the kind of route, the length of the run, and servers
// that recover, check SPF or defend themselves. isBranch keeps it a customer's route, which can run beside any other.
func (s *Scenario) Vary(seed uint64, isBranch bool) {
	stream := func(n uint64) generator { return generator{s, rand.New(rand.NewPCG(seed, n))} }
	stream(routeStream).drawRoute(isBranch)
	stream(lengthStream).drawLength()
	stream(relapseStream).drawRelapse()
	stream(spfStream).drawSPF()
	stream(defenseStream).drawDefense()
	slices.SortStableFunc(s.Backlog, func(a, b Message) int { return int(a.Arrival - b.Arrival) })
}

// add appends a small message from a sender of its own, unless m names one.
func (g generator) add(m Message, users ...string) {
	m.ID = fmt.Sprint("m", len(g.Backlog))
	m.Users = users
	m.Lines = 10
	if m.From == "" {
		m.From = m.ID + "@stranger.example"
	}
	g.Backlog = append(g.Backlog, m)
}

// defersForever reports whether some mail is retried until the run ends, which makes it costly.
func (g generator) defersForever() bool {
	return slices.ContainsFunc(g.Backlog, func(m Message) bool { return m.Always.isTemporary() })
}

func (g generator) drawRoute(isBranch bool) {
	if !isBranch && g.r.IntN(5) < 2 {
		g.Route = pick(g.r, ATRN, Fallback, Smarthost, MX)
	}
	g.StartTLS = g.r.IntN(12) == 0 && !g.defersForever()
	g.LMTP = g.r.IntN(6) == 0 && g.Route == Customer
	if g.LMTP && g.UserDeferral.For == 0 { // the recipients of one message get different replies
		g.UserDeferral = Outage{30 * time.Minute, Refusal{EndOfData, MailboxFull}}
		g.add(Message{}, DeferredUser, "anna")
		g.add(Message{}, "bram", DeferredUser)
	}
}

// drawLength also adds the mail that only a long run can bounce, and later mail that shows that the server works.
func (g generator) drawLength() {
	const hour = time.Hour
	g.Length = 6*hour + 10*time.Minute
	switch n := g.r.IntN(14); {
	case n == 0 && !g.defersForever():
		g.Length = 8 * day
		g.StartTLS = false // its handshakes would take most of the time
		g.add(Message{Always: pick(g.r, spfRefusals...)}, "bram")
		g.add(Message{Always: Refusal{EndOfData, spam}, Arrival: 5*hour + time.Minute}, "anna")
	case n <= 1: // for the daily limit and the longest delay
		g.Length += 20 * hour
	}
	if g.Length > day && g.UsedBefore {
		g.HasFormerUser = true
		g.add(Message{}, FormerUser)
	}
	for i := range pick(g.r, 0, 4, 4) {
		g.add(Message{Arrival: time.Duration(i+1) * (g.Length/5 + 1003*time.Millisecond)}, "bram")
	}
}

func (g generator) drawRelapse() {
	if g.r.IntN(6) > 0 {
		return
	}
	g.Relapse = Relapse{After: pick(g.r, 0, 10), Messages: pick(g.r, 3, 8, 20), For: g.Length, Refusal: pick(g.r, breakdownRefusals...)}
	if g.r.IntN(2) == 0 {
		g.Relapse.After = 10
		g.Relapse.Messages = 0
		g.Relapse.For = pick(g.r, 200*time.Second, 30*time.Minute, 150*time.Minute)
	}
}

func (g generator) drawSPF() {
	if g.r.IntN(8) > 0 {
		return
	}
	g.SPF = Outage{g.Length / 4, pick(g.r, spfRefusals...)}
	for range pick(g.r, 1, 4) {
		g.add(Message{From: StrictSender}, pick(g.r, "anna", "bram"))
	}
}

func (g generator) drawDefense() {
	switch g.r.IntN(20) {
	case 0, 1:
		g.ConnRate = Limit{pick(g.r, 2, 5), pick(g.r, connRateRefusals...)}
	case 2:
		g.BanConnections = 10 // a published rule for MikroTik routers
		for i := range 60 {
			g.add(Message{}, fmt.Sprint("reader", i))
		}
	case 3:
		g.BanRejections = pick(g.r, 5, 10)
		for range 12 {
			g.add(Message{}, UnknownUser)
		}
	}
}
