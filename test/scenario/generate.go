package scenario

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// The lengths of large messages, in lines.
const (
	largeLines = 2200 // 103 KiB
	hugeLines  = 6400 // 300 KiB, which is more than a call carries
)

type generator struct {
	*Scenario
	r *rand.Rand
}

// Generate returns the scenario for a seed, with true reply texts. It combines up to four kinds of failure.
func Generate(seed uint64) *Scenario {
	r := rand.New(rand.NewPCG(seed, backlogStream))
	s := &Scenario{UsedBefore: r.IntN(4) > 0, Pipelining: r.IntN(4) > 0, Chunking: r.IntN(2) == 0, ErrorLimits: r.IntN(2) == 0}
	g := generator{s, r}
	for range 25 + r.IntN(25) {
		s.Backlog = append(s.Backlog, Message{Users: []string{pick(r, "anna", "bram", LimitedUser, LimitedUser)}, Lines: 1 + r.IntN(80)})
	}
	g.change(pick(r, 0, 0, 3), func(m *Message) { m.Lines = largeLines })
	failures := g.failures()
	for _, i := range r.Perm(len(failures))[:1+r.IntN(4)] {
		failures[i]()
	}
	if s.ClientRate.Max == 0 { // otherwise the number of delivered copies would depend on the sender's order
		g.change(r.IntN(5), func(m *Message) { m.Users = []string{m.Users[0], "carla"} })
	}
	senders := pick(r, 1, 4, 1000)
	for i := range s.Backlog {
		m := &s.Backlog[i]
		m.ID = fmt.Sprint("m", i)
		switch {
		case m.From != "":
		case m.NewSender || m.Always.At == Rcpt:
			m.From = m.ID + "@stranger.example"
		default:
			m.From = fmt.Sprintf("info@sender%d.example", r.IntN(senders))
		}
	}
	g.trickle(pick(r, 0, 0, 15, len(s.Backlog)-1))
	s.ScanTime = pick(r, 0, 310*time.Millisecond, 310*time.Millisecond, 2300*time.Millisecond)
	if r.IntN(3) == 0 {
		s.Connections = Limit{pick(r, 1, 1, 3), pick(r, connectionRefusals...)}
	}
	return s
}

// failures returns a function for each kind of failure, which adds it to the scenario.
func (g generator) failures() []func() {
	r := g.r
	seconds := func(choices ...time.Duration) time.Duration { return pick(r, choices...) * time.Second }
	return []func(){
		func() { g.ConnMessages = Limit{pick(r, 1, 5, 10, 20), pick(r, connMessageRefusals...)} },
		func() { g.ConnBytes = Limit{pick(r, 10_000, 30_000), pick(r, connByteRefusals...)} },
		func() { g.ClientRate = Limit{pick(r, 5, 10, 20), pick(r, clientRateRefusals...)} },
		func() { g.UserRate = Limit{pick(r, 4, 8), pick(r, userRateRefusals...)} },
		func() { g.LateStart = Outage{seconds(3, 8, 50, 200), pick(r, startRefusals...)} },
		func() { g.Breakdown = Outage{seconds(200, 1800, 9000), pick(r, breakdownRefusals...)} },
		func() {
			g.UserDeferral = Outage{seconds(30, 200, 1800), pick(r, userRefusals...)}
			g.insert(pick(r, 1, 10, 60), Message{Users: []string{DeferredUser}, Lines: 1})
		},
		func() {
			g.SenderDeferral = Outage{seconds(200, 1800, 5000), pick(r, senderRefusals...)}
			for i := range pick(r, 2, 10, 30) {
				g.insert(1, Message{From: LimitedSender, Users: []string{fmt.Sprint("reader", i)}, Lines: 40})
			}
		},
		func() {
			g.Greylisting = Outage{seconds(60, 300), pick(r, greylistRefusals...)}
			g.change(pick(r, 1, 8, 200), func(m *Message) { m.NewSender = true })
		},
		func() { g.change(1+r.IntN(2), func(m *Message) { m.ResetAt = pick(r, Mail, Rcpt, Data, EndOfData) }) },
		func() {
			g.change(1+r.IntN(6), func(m *Message) { m.Users = []string{UnknownUser} })
			g.change(r.IntN(4), func(m *Message) { m.Always = pick(r, messageRejections...) })
		},
		func() {
			g.insert(pick(r, 1, 2, 4), Message{Users: []string{"anna"}, Lines: pick(r, 20, largeLines, largeLines), Always: pick(r, dataRefusals...)})
		},
		func() {
			g.Calls = Calls{Drops: pick(r, 2, 6), Every: seconds(293, 1513), Bytes: pick(r, 40_000, 200_000)}
			g.insert(pick(r, 1, 2), Message{Users: []string{"anna"}, Lines: hugeLines})
		},
	}
}

// change applies f to n random messages, which need not differ.
func (g generator) change(n int, f func(*Message)) {
	for range n {
		f(&g.Backlog[g.r.IntN(len(g.Backlog))])
	}
}

// insert adds m n times, at or near the head of the backlog.
func (g generator) insert(n int, m Message) {
	g.Backlog = slices.Insert(g.Backlog, pick(g.r, 0, 5), slices.Repeat([]Message{m}, n)...)
}

// trickle makes the last n messages arrive one by one. The odd interval keeps arrivals apart from retries.
func (g generator) trickle(n int) {
	interval := pick(g.r, 17*time.Second, 97*time.Second) + 7*time.Millisecond
	for i := range n {
		g.Backlog[len(g.Backlog)-n+i].Arrival = time.Duration(i+1) * interval
	}
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }
