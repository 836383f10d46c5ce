package delivery

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"pgregory.net/rapid"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

var testLimits = AgendaLimits{Sessions: 4, Background: 3, PerNetwork: 2, PerDestination: 2, MaxWaiting: 1000}

const agendaStart = mail.Time(1_000_000_000)

func dueItem(q string, c spool.Cause) AgendaItem {
	return AgendaItem{Queue: spool.QueueName("account/" + q), Cause: c, At: agendaStart}
}

func itemLogins(items []AgendaItem) string {
	s := ""
	for _, it := range items {
		s += string(it.Queue.Login()) + " "
	}
	return s
}

func TestLoginGoesBeforeNewMailBeforeTimersBeforeSweep(t *testing.T) {
	p := NewAgenda(AgendaLimits{Sessions: 9, Background: 9, MaxWaiting: 9}, nil)
	for _, it := range []AgendaItem{dueItem("sweep", spool.CauseSweep), dueItem("timer", spool.CauseTimer), dueItem("new", spool.CauseNew),
		dueItem("operator", spool.CauseOperator), dueItem("login", spool.CauseLogin)} {
		p.Add(agendaStart, it)
	}
	if got := itemLogins(p.Next(agendaStart)); got != "operator login new timer sweep " {
		t.Fatal(got)
	}
}

func TestAgedTimerPassesFreshLogins(t *testing.T) {
	p := NewAgenda(AgendaLimits{Sessions: 1, Background: 1, MaxWaiting: 1000}, nil)
	p.Add(agendaStart, dueItem("timer", spool.CauseTimer))
	now := agendaStart
	for i := range 1000 {
		p.Add(now, dueItem(fmt.Sprintf("login%d", i), spool.CauseLogin))
		got := p.Next(now)
		p.Done(got[0].Queue)
		if got[0].Queue == spool.AccountQueue("timer") {
			if waited := now.Sub(agendaStart); waited < 4*time.Minute || waited > 6*time.Minute {
				t.Fatal("the timer waited for", waited)
			}
			return
		}
		now = now.Add(time.Second)
	}
	t.Fatal("the timer starved")
}

func TestOldDueTimesDoNotPassALogin(t *testing.T) {
	p := NewAgenda(AgendaLimits{Sessions: 1, Background: 1, MaxWaiting: 1000}, nil)
	for i := range 100 {
		it := dueItem(fmt.Sprintf("timer%d", i), spool.CauseTimer)
		it.At = 1 // long overdue, because the node was down
		p.Add(agendaStart, it)
	}
	p.Add(agendaStart, dueItem("jansen", spool.CauseLogin))
	if got := itemLogins(p.Next(agendaStart)); got != "jansen " {
		t.Fatal(got)
	}
}

func TestTimersNeverTakeAllSlots(t *testing.T) {
	p := NewAgenda(testLimits, nil)
	for i := range 10 {
		p.Add(agendaStart, dueItem(fmt.Sprintf("timer%d", i), spool.CauseTimer))
	}
	if got := p.Next(agendaStart); len(got) != 3 {
		t.Fatal("started", itemLogins(got))
	}
	p.Add(agendaStart, dueItem("jansen", spool.CauseLogin))
	if got := itemLogins(p.Next(agendaStart)); got != "jansen " {
		t.Fatal(got)
	}
}

func TestMoreUrgentCauseMovesAWaitingQueueForward(t *testing.T) {
	p := NewAgenda(AgendaLimits{Sessions: 1, Background: 1, MaxWaiting: 10}, nil)
	p.Add(agendaStart, dueItem("a", spool.CauseTimer))
	p.Add(agendaStart, dueItem("b", spool.CauseTimer))
	p.Add(agendaStart, dueItem("b", spool.CauseLogin))
	p.Add(agendaStart, dueItem("b", spool.CauseSweep)) // changes nothing
	got := p.Next(agendaStart)
	if itemLogins(got) != "b " || got[0].Cause != spool.CauseLogin {
		t.Fatal(got)
	}
}

func TestDoneReturnsCauseAddedWhileRunning(t *testing.T) {
	p := NewAgenda(testLimits, nil)
	p.Add(agendaStart, dueItem("a", spool.CauseNew))
	p.Next(agendaStart)
	p.Add(agendaStart, dueItem("a", spool.CauseNew))
	p.Add(agendaStart, dueItem("a", spool.CauseLogin))
	if pendingCause := p.Done(spool.AccountQueue("a")); pendingCause != spool.CauseLogin {
		t.Fatal(pendingCause)
	}
	if pendingCause := p.Done(spool.AccountQueue("a")); pendingCause != spool.CauseNone {
		t.Fatal(pendingCause)
	}
}

func TestFullListRefuses(t *testing.T) {
	p := NewAgenda(AgendaLimits{Sessions: 1, Background: 1, MaxWaiting: 2}, nil)
	if !p.Add(agendaStart, dueItem("a", 20)) || !p.Add(agendaStart, dueItem("b", 20)) || p.Add(agendaStart, dueItem("c", 10)) {
		t.Fatal("want two to fit")
	}
	if !p.Add(agendaStart, dueItem("a", 10)) {
		t.Fatal("Add rejected a queue that is already waiting")
	}
}

func TestFullNetworkWaitsOthersPass(t *testing.T) {
	p := NewAgenda(testLimits, nil)
	for i := range 3 {
		it := dueItem(fmt.Sprintf("a%d", i), spool.CauseLogin)
		it.Dest.Network = netip.MustParsePrefix("192.0.2.0/24")
		p.Add(agendaStart, it)
	}
	p.Add(agendaStart, dueItem("b", spool.CauseTimer))
	if got := itemLogins(p.Next(agendaStart)); got != "a0 a1 b " {
		t.Fatal(got)
	}
	p.Done(spool.AccountQueue("a0"))
	if got := itemLogins(p.Next(agendaStart)); got != "a2 " {
		t.Fatal(got)
	}
}

func TestFutureQueueWaitsForItsTime(t *testing.T) {
	p := NewAgenda(testLimits, nil)
	it := dueItem("a", spool.CauseNew)
	it.At = agendaStart.Add(time.Minute)
	p.Add(agendaStart, it)
	if got := p.Next(agendaStart); len(got) != 0 || p.NextTime(agendaStart) != it.At {
		t.Fatal(got, p.NextTime(agendaStart))
	}
	if got := p.Next(it.At); len(got) != 1 {
		t.Fatal(got)
	}
}

// TestAgendaMatchesModel applies random operations to an agenda and compares it with a brute-force model.
func TestAgendaMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := NewAgenda(testLimits, nil)
		now := agendaStart
		added := map[spool.QueueName]AgendaItem{} // the model's waiting queues
		active := map[spool.QueueName]AgendaItem{}
		dests := []Destination{{}, {Network: netip.MustParsePrefix("192.0.2.0/24")}, {MXSet: "mx1.example mx2.example"}}
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			now += mail.Time(rapid.IntRange(0, 100_000_000).Draw(t, "pass"))
			switch rapid.IntRange(0, 3).Draw(t, "do") {
			case 0, 1:
				n := rapid.IntRange(0, 15).Draw(t, "queue")
				it := AgendaItem{Queue: spool.QueueName(fmt.Sprintf("account/q%d", n)), Dest: dests[n%3],
					Cause: rapid.SampledFrom([]spool.Cause{10, 11, 20, 30, 40}).Draw(t, "cause"),
					At:    now + mail.Time(rapid.IntRange(-50_000_000, 50_000_000).Draw(t, "at"))}
				p.Add(now, it)
				if _, ok := active[it.Queue]; ok {
					break
				}
				if old, ok := added[it.Queue]; ok {
					it.Cause, it.At = spool.MoreUrgent(old.Cause, it.Cause), min(old.At, it.At)
				}
				added[it.Queue] = it
			case 2:
				for _, it := range p.Next(now) {
					want, ok := added[it.Queue]
					if !ok || want.Cause != it.Cause || want.At > now {
						t.Fatalf("started %v, the model has %v", it, want)
					}
					delete(added, it.Queue)
					active[it.Queue] = it
				}
				checkAgendaInvariants(t, p, now, added, active)
			case 3:
				for _, it := range sortedItems(active) {
					p.ApplyFeedback(it.Queue, now, session.DestFeedback{Status: session.DestStatus(rapid.IntRange(0, 4).Draw(t, "met")), Reason: "no answer", RetryAfter: time.Minute})
					p.Done(it.Queue)
					delete(active, it.Queue)
					break
				}
			}
			if len(p.waiting) != len(added) || len(p.running) != len(active) {
				t.Fatalf("%d waiting, %d running; the model has %d and %d", len(p.waiting), len(p.running), len(added), len(active))
			}
		}
		for range 1000 { // liveness: every queue eventually starts
			for q := range active {
				p.Done(q)
				delete(active, q)
			}
			if len(added) == 0 {
				return
			}
			now = p.NextTime(now)
			for _, it := range p.Next(now) {
				delete(added, it.Queue)
				active[it.Queue] = it
			}
		}
		t.Fatalf("never started: %v", added)
	})
}

// checkAgendaInvariants fails if a limit is exceeded, or if a queue is waiting although no limit blocks it.
func checkAgendaInvariants(t *rapid.T, p *Agenda, now mail.Time, added, active map[spool.QueueName]AgendaItem) {
	conns, numBackground := map[Destination]int{}, 0
	for _, it := range active {
		conns[it.Dest] += it.MaxConns
		if classOf(it.Cause) == background {
			numBackground++
		}
	}
	if len(active) > testLimits.Sessions || numBackground > testLimits.Background {
		t.Fatalf("%d sessions, %d in the background", len(active), numBackground)
	}
	for s, c := range conns {
		if s.MXSet != "" {
			c-- // allow for a session that probes the destination
		}
		if s != (Destination{}) && c > testLimits.PerNetwork {
			t.Fatalf("%d connections to %v", c, s)
		}
	}
	for _, it := range added {
		blocked := it.At > now || len(active) == testLimits.Sessions ||
			classOf(it.Cause) == background && numBackground == testLimits.Background ||
			p.isFull(it.Dest)
		if !blocked {
			t.Fatalf("%v waits, and nothing stops it", it)
		}
	}
}

func sortedItems(m map[spool.QueueName]AgendaItem) []AgendaItem {
	var out []AgendaItem
	for i := range 16 {
		if it, ok := m[spool.QueueName(fmt.Sprintf("account/q%d", i))]; ok {
			out = append(out, it)
		}
	}
	return out
}

func BenchmarkLoginStorm(b *testing.B) {
	for b.Loop() {
		p := NewAgenda(AgendaLimits{Sessions: 200, Background: 150, PerNetwork: 20, MaxWaiting: 200_000}, nil)
		for i := range 100_000 {
			a := netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})
			n, _ := a.Prefix(24)
			p.Add(agendaStart, AgendaItem{Queue: spool.QueueName(fmt.Sprintf("account/q%d", i)), Cause: spool.CauseLogin, At: agendaStart, Dest: Destination{Network: n}})
		}
		for started := 0; started < 100_000; {
			for _, it := range p.Next(agendaStart) {
				started++
				p.Done(it.Queue)
			}
		}
	}
}

func TestAgendaHasBacklogWhileADueQueueWaits(t *testing.T) {
	limits := testLimits
	limits.Sessions = 1
	p := NewAgenda(limits, nil)
	later := dueItem("later", spool.CauseTimer)
	later.At = agendaStart.Add(time.Hour)
	p.Add(agendaStart, later)
	p.Add(agendaStart, dueItem("a", spool.CauseLogin))
	if p.Next(agendaStart); p.HasBacklog() {
		t.Fatal("crowded by a queue that is not due")
	}
	p.Add(agendaStart, dueItem("b", spool.CauseLogin))
	if p.Next(agendaStart); !p.HasBacklog() {
		t.Fatal("b waits, and it is not crowded")
	}
	p.Done(spool.AccountQueue("a"))
	if p.Next(agendaStart); p.HasBacklog() {
		t.Fatal("HasBacklog is true although no queue is waiting")
	}
}

func TestAgendaStartsOnlySoManyAtATime(t *testing.T) {
	p := NewAgenda(AgendaLimits{Sessions: 9, Background: 9, MaxWaiting: 9, Starting: 2}, nil)
	for _, q := range []string{"a", "b", "c", "d"} {
		p.Add(agendaStart, dueItem(q, spool.CauseLogin))
	}
	if got := itemLogins(p.Next(agendaStart)); got != "a b " || !p.IsThrottled() || p.NextTime(agendaStart) != 0 {
		t.Fatal(got, p.IsThrottled(), p.NextTime(agendaStart))
	}
	p.MarkStarted(spool.AccountQueue("a"))
	p.MarkStarted(spool.AccountQueue("a"))
	if got := itemLogins(p.Next(agendaStart)); got != "c " {
		t.Fatal(got)
	}
	p.Done(spool.AccountQueue("b")) // its claim was denied
	if got := itemLogins(p.Next(agendaStart)); got != "d " || p.IsThrottled() {
		t.Fatal(got, p.IsThrottled())
	}
	for _, q := range []string{"a", "c", "d"} {
		p.Done(spool.AccountQueue(mail.Login(q)))
	}
	if p.starting != 0 {
		t.Fatal(p.starting, "are starting, and none runs")
	}
}
