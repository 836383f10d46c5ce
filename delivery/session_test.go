package delivery

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

var customerQueue = spool.AccountQueue("jansen")

func TestNewMailIsPushedAtOnce(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", "Subject: one\r\n\r\nhello\r\n")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		if got := m.received(); len(got) != 1 || got[0].body != "Subject: one\r\n\r\nhello\r\n" || got[0].to[0] != "<info@jansen.example>" {
			t.Fatalf("%+v", got)
		}
		if q := f.accountQueue("jansen"); q.LastOutcome != spool.OutcomeDone || q.LastRemote != customerAddr || q.LastBanner != "mail.jansen.example ESMTP" ||
			q.LastReason != "250 2.0.0 ok 1" || q.LastSuccess == 0 {
			t.Fatalf("%+v", q)
		}
	})
}

// serverModes has one server configuration for each sending method.
var serverModes = map[string]*fakeMX{
	"chunking":   {extensions: allExtensions, strict: true},
	"pipelining": {extensions: extensionsExcept("CHUNKING"), strict: true},
	"plain":      {extensions: []string{"8BITMIME"}, strict: true},
	"helo":       {strict: true},
	"pix":        {banner: "220 **************2*****0*", extensions: allExtensions, strict: true},
}

var (
	allModes = slices.Sorted(maps.Keys(serverModes))

	// mainModes has one server for each way of sending a message. The others get it in lockstep, as "plain" does.
	mainModes = []string{"chunking", "pipelining", "plain"}
)

// forEachMode runs fn with each of the serverModes. Under the race detector, it is forMainModes.
func forEachMode(t *testing.T, fn func(t *testing.T, f *fixture, m *fakeMX)) {
	if tier.Race {
		forMainModes(t, fn)
		return
	}
	forModes(t, allModes, fn)
}

// forMainModes is for scenarios with hundreds of sessions. It runs fn with the mainModes, and with all in the long tier.
func forMainModes(t *testing.T, fn func(t *testing.T, f *fixture, m *fakeMX)) {
	forModes(t, tier.Pick(mainModes, mainModes, allModes), fn)
}

func forModes(t *testing.T, names []string, fn func(t *testing.T, f *fixture, m *fakeMX)) {
	for _, name := range names {
		m := serverModes[name]
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				fn(t, f, &fakeMX{banner: m.banner, extensions: m.extensions, strict: m.strict, delay: 200 * time.Millisecond})
			})
		})
	}
}

func TestOrderOfArrivalIsKept(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		want := ""
		f.addCustomer(m)
		f.scheduler.Pause(true)
		for i := range 40 {
			f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
			want += fmt.Sprintf("%d ", i)
		}
		f.scheduler.Pause(false)
		f.advance(10 * time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := m.bodies(); got != strings.TrimSpace(want) {
			t.Fatal(got)
		}
		if m.connections() != 1 {
			t.Fatal(m.connections(), "connections")
		}
	})
}

// A client must interpret an unexpected reply code by its first digit (RFC 5321 section 4.2.1).
func TestServersWithCodesOfTheirOwn(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.unusualCodes = true
		f.addCustomer(m)
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", "2\r\n", "info@jansen.example", "sales@jansen.example")
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := m.bodies(); got != "1 2" || m.connections() != 1 {
			t.Fatal(got, m.connections(), m.lines)
		}
	})
}

// The test mixes good messages with refusals at every stage, against a server that keeps a failed transaction open.
func TestRefusedRecipientsTakeNothingElseWithThem(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = func(c *mxConn, line string) (string, bool) {
			switch {
			case strings.Contains(line, "bad@"):
				return "550 5.1.1 no such user", true
			case strings.Contains(line, "later@"):
				return "451 4.2.0 try later", true
			case strings.Contains(line, "FROM:<spammer@"):
				return "554 5.7.1 not you", true
			}
			return "", false
		}
		m.onData = func(c *mxConn, a *receivedMessage) string {
			if strings.Contains(a.body, "virus") {
				return "554 5.6.0 virus"
			}
			return "250 2.0.0 ok"
		}
		f.scheduler.SetConfig(f.config(oneConnection))
		f.addCustomer(m)
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", "2\r\n", "bad@jansen.example")
		f.enqueueFor("jansen", "3\r\n")
		f.enqueueFor("jansen", "4\r\n", "bad@jansen.example", "info@jansen.example", "later@jansen.example")
		f.enqueueFor("jansen", "5 virus\r\n")
		f.enqueueFor("jansen", "6\r\n", "later@jansen.example", "bad@jansen.example")
		f.enqueue(customerQueue, mail.Envelope{From: "spammer@example.net"}, "7\r\n", "info@jansen.example")
		f.enqueueFor("jansen", "8\r\n")
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		f.deliverOther("info")
		f.advance(20 * time.Minute)
		if got := m.bodies(); got != "1 3 4 8 good" {
			t.Fatal(got, "\n", m.transcript())
		}
		for _, a := range m.received() {
			if !strings.HasPrefix(a.from, "<sender@example.net>") {
				t.Fatal("arrived under the wrong sender:", a)
			}
		}
		left := f.wantQueued(customerQueue, 2)
		for _, l := range left {
			if len(l.To) != 1 || l.To[0].Address != "later@jansen.example" || l.To[0].LastReply.Code != 451 || l.To[0].LastReply.Text != "try later" {
				t.Fatalf("%+v", l)
			}
		}
		counts := map[string]int{}
		for _, o := range f.pendingDSNs() {
			for _, to := range o.To {
				counts[to.Reply.String()+" "+string(to.Address)]++
			}
		}
		want := map[string]int{"550 5.1.1 no such user bad@jansen.example": 3, "554 5.6.0 virus info@jansen.example": 1, "554 5.7.1 not you info@jansen.example": 1}
		if fmt.Sprint(counts) != fmt.Sprint(want) {
			t.Fatal(counts)
		}
		q := f.accountQueue("jansen")
		if q.LastOutcome != spool.OutcomeDone || q.Next.Sub(mail.At(time.Now())) > 20*time.Minute {
			t.Fatalf("%+v", q)
		}
	})
}
