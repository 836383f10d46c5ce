package machine

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/delivery"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"

	"github.com/cockroachdb/datadriven"
)

// The transcripts document selected cases by showing each command, its reply and its effects. Review any
// difference, and if it is intended, run:
//
//	go test ./simtest/machine -rewrite
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		s := &script{replica: newReplica("node", newMemStore(), nil), clock: epoch,
			agenda: delivery.NewAgenda(delivery.AgendaLimits{Sessions: 2, Background: 1, MaxWaiting: 10}, nil)}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string { return s.run(t, d) })
	})
}

// script runs a transcript against a state machine and a delivery agenda.
type script struct {
	*replica
	clock  mail.Time
	log    [][]byte
	ids    []mail.ID // message IDs in order of creation, shown as m1, m2, ...
	agenda *delivery.Agenda
}

func (s *script) run(t *testing.T, d *datadriven.TestData) string {
	switch d.Cmd {
	case "pass":
		duration, err := time.ParseDuration(d.CmdArgs[0].Key)
		if err != nil {
			d.Fatalf(t, "%v", err)
		}
		s.clock = s.clock.Add(duration)
		return "it is " + s.formatTime(s.clock)
	case "queue":
		return s.formatQueue(spool.QueueName(d.CmdArgs[0].Key))
	case "usage":
		u, err := quota.Get(s.store, mail.Login(d.CmdArgs[0].Key))
		must(err)
		return fmt.Sprintf("%d bytes in %d messages", u.Bytes, u.Messages)
	case "dsn":
		return s.formatPendingDSNs()
	case "schedule":
		return s.formatSchedule()
	case "lose-row": // simulates a bug that loses a schedule record
		q, _, err := s.spool().Queue(spool.QueueName(d.CmdArgs[0].Key))
		must(err)
		key := append([]byte("s/"), encodeEntry(q.Next)[1:9]...)
		must(s.store.(*memStore).Delete(append(key, q.Name...)))
		return "its row in the schedule is gone"
	case "flush":
		s.flush()
		return fmt.Sprintf("rows are durable up to entry %d", s.m.Applied())
	case "crash":
		s.crash(nil)
		return fmt.Sprintf("rows end at entry %d, the log at %d", s.m.Applied(), len(s.log))
	case "replay":
		return s.replay()
	case "restore":
		other := newReplica("other", newMemStore(), nil)
		other.restore(s.replica)
		return fmt.Sprintf("the other replica is at entry %d; equal rows: %v", other.m.Applied(), other.hash() == s.hash())
	case "next":
		return s.next()
	}
	return s.submit(s.proposal(t, d))
}

// submit appends one command to the log, applies it, and formats its reply and effects.
func (s *script) submit(p proposal) string {
	e := encodeEntry(s.clock, p)
	s.log = append(s.log, e)
	replies, effects := s.apply(uint64(len(s.log)), e)
	r := replies[0]
	if out, ok := r.Value.(spool.EnqueueResult); ok && out.ID != 0 {
		s.ids = append(s.ids, out.ID)
	}
	text := fmt.Sprintf("entry %d: %s", len(s.log), s.formatReply(r))
	for _, e := range effects {
		kind := map[spool.EffectKind]string{spool.EffectDue: "due", spool.EffectPendingDSN: "dsn", spool.EffectStop: "stop",
			spool.EffectResumed: "resumed", spool.EffectRecall: "recall"}[e.Kind]
		text += fmt.Sprintf("\n%s %s %s", kind, e.Queue, e.Cause)
		if e.Kind == spool.EffectDue {
			s.agenda.Add(s.clock, delivery.AgendaItem{Queue: e.Queue, Cause: e.Cause, At: s.clock})
		}
	}
	return s.shortenIDs(strings.TrimRight(text, " "))
}

// formatReply formats a reply briefly, omitting zero fields.
func (s *script) formatReply(r machine.Reply) string {
	if r.Err != nil {
		return "refused: " + r.Err.Error()
	}
	switch v := r.Value.(type) {
	case spool.ClaimResult:
		if v.Denial == spool.Granted {
			return "granted for " + v.Cause.String()
		}
		return []string{"", "taken", "empty", "held", "not pushed"}[v.Denial]
	case spool.EnqueueResult:
		var parts []string
		for _, t := range v.Targets {
			parts = append(parts, []string{"accepted", "over quota", "no account", "refused with the others"}[t.Refusal])
		}
		if v.ID == 0 {
			return strings.Join(parts, ", ") + ": nothing is kept"
		}
		return strings.Join(parts, ", ") + " as " + v.ID.String()
	case spool.FinishResult:
		if v.Stale {
			return "stale"
		}
		return fmt.Sprintf("%d left, next %s", v.Remaining, s.formatTime(v.Next))
	case directory.EventResult:
		return fmt.Sprintf("%s, %d queued", v.Outcome(), v.Queued)
	case []directory.PutResult:
		return fmt.Sprintf("version %d", v[0].Version)
	}
	var parts []string
	for f, v := range reflect.ValueOf(r.Value).Fields() {
		if !v.IsZero() {
			parts = append(parts, fmt.Sprintf("%s %v", strings.ToLower(f.Name), v))
		}
	}
	if parts == nil {
		return "done"
	}
	return strings.Join(parts, ", ")
}

// formatTime formats t as an offset from epoch.
func (s *script) formatTime(t mail.Time) string {
	if t == 0 {
		return "never"
	}
	return "+" + t.Sub(epoch).String()
}

// shortenIDs replaces message IDs with the short names m1, m2, and so on.
func (s *script) shortenIDs(text string) string {
	for i, id := range s.ids {
		text = strings.ReplaceAll(text, id.String(), fmt.Sprintf("m%d", i+1))
	}
	return text
}

func (s *script) formatQueue(name spool.QueueName) string {
	q, ok, err := s.spool().Queue(name)
	must(err)
	if !ok {
		return "no row"
	}
	text := fmt.Sprintf("%d messages, %d bytes, next %s", q.Messages, q.Bytes, s.formatTime(q.Next))
	if q.Next != 0 {
		text += " (" + q.Cause.String() + ")"
	}
	if q.Failing {
		text += fmt.Sprintf(", failing (%d)", q.Failures)
	}
	if q.Debounced > 0 {
		text += fmt.Sprintf(", %d logins debounced", q.Debounced)
	}
	if q.Claim != nil {
		text += fmt.Sprintf("\nclaimed by session %d until %s", q.Claim.Session, s.formatTime(q.Claim.Until))
	}
	if q.Hold != nil {
		text += "\nheld by " + q.Hold.By
	}
	for m := range s.spool().Messages(name, 0, &err) {
		text += fmt.Sprintf("\n%s", m.ID)
		for _, to := range m.To {
			text += fmt.Sprintf(" <%s>", to.Address)
			if to.LastReply.Code != 0 {
				text += fmt.Sprintf(" %d", to.LastReply.Code)
			}
		}
		if m.RetryAt != 0 {
			text += " not before " + s.formatTime(m.RetryAt)
		}
		if m.Hold != nil {
			text += " held"
		}
	}
	must(err)
	return s.shortenIDs(text)
}

func (s *script) formatPendingDSNs() string {
	all, err := s.spool().PendingDSNs(spool.DSNKey{}, 100)
	must(err)
	var b strings.Builder
	for _, dsn := range all {
		fmt.Fprintf(&b, "%s to <%s>:", dsn.Key.ID, dsn.From)
		for _, to := range dsn.To {
			fmt.Fprintf(&b, " <%s> %d %s", to.Address, to.Reply.Code, to.Reply.Text)
		}
		b.WriteString("\n")
	}
	return s.shortenIDs(b.String())
}

func (s *script) formatSchedule() string {
	all, err := s.spool().Due(1<<62, 100)
	must(err)
	var b strings.Builder
	for _, d := range all {
		fmt.Fprintf(&b, "%s %s %s\n", s.formatTime(d.At), d.Queue, d.Cause)
	}
	n, err := s.spool().CountUnscheduled()
	must(err)
	if n > 0 {
		fmt.Fprintf(&b, "%d queues without a next event\n", n)
	}
	return b.String()
}

// replay applies the whole log again, as a restart does.
func (s *script) replay() string {
	skipped, applied := 0, 0
	for i, e := range s.log {
		if replies, _ := s.apply(uint64(i+1), e); replies == nil {
			skipped++
		} else {
			applied++
		}
	}
	return fmt.Sprintf("%d entries skipped, %d applied", skipped, applied)
}

// next lists the sessions that the agenda would start now.
func (s *script) next() string {
	var out []string
	for _, it := range s.agenda.Next(s.clock) {
		out = append(out, fmt.Sprintf("%s for %s", it.Queue, it.Cause))
		s.agenda.Done(it.Queue)
	}
	slices.Sort(out)
	return strings.Join(out, "\n")
}
