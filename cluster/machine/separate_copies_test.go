package machine

import (
	"slices"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

const sharedQueue spool.QueueName = "out/home.example"

// forwardedBy returns a message that each account forwards to sharedQueue.
func forwardedBy(logins ...mail.Login) Command {
	var m intake.Message
	m.Mail.Enqueue.Size = 2
	for _, login := range logins {
		from := mail.Address("info@" + login + ".example")
		to := mail.Address(login + "@home.example")
		m.Mail.Enqueue.Targets = append(m.Mail.Enqueue.Targets, spool.Target{Queue: sharedQueue, To: []mail.Recipient{{Address: to}}})
		m.Mail.Copies = append(m.Mail.Copies, spool.Copy{From: from, Sender: &spool.Sender{Login: login, Forwarded: true}})
		m.History.Forwards = append(m.History.Forwards, history.Forward{Login: login, From: from, To: []mail.Address{to}})
	}
	c := cmd(m)
	c.data = []byte("hi")
	return c
}

// firstReplyAt applies an entry with a protocol version, and returns the reply to its first command.
func (f *fixture) firstReplyAt(protocol int, cmds ...Command) Reply {
	entry := entryOf(f.at, cmds...)
	entry[0] = byte(protocol)
	replies, _ := f.apply(f.next, entry)
	f.next++
	return replies[0][0]
}

func TestCopiesInOneOutboundQueueKeepTheirSenderAndHistory(t *testing.T) {
	f := newFixture(t)
	logins := []mail.Login{"a", "bb", "a"}
	if r := f.firstReplyAt(spool.SeparateCopiesVersion-1, forwardedBy(logins...)); mail.KindOf(r.Err) != mail.Invalid {
		t.Fatalf("before the upgrade is finalized: %+v", r)
	}
	r := f.firstReplyAt(spool.SeparateCopiesVersion, forwardedBy(logins...))
	if r.Err != nil {
		t.Fatal(r.Err)
	}
	out := r.Value.(spool.EnqueueResult)
	for i, login := range logins {
		from := mail.Address("info@" + login + ".example")
		msg, ok, err := spool.Reader{R: f.db}.Message(sharedQueue, out.IDOf(i))
		if !ok || msg.From != from || msg.Sender.Login != login || msg.Body != out.ID {
			t.Errorf("copy %d is %+v: %v", i, msg, err)
		}
		entries, err := history.Reader{R: f.db}.Lookup(history.AttemptID{ID: out.IDOf(i)}, login)
		isMain := i == slices.Index(logins, login)
		if len(entries) != 1 || slices.Contains(entries[0].To, from) != isMain {
			t.Errorf("the history of copy %d is %+v: %v", i, entries, err)
		}
	}
}

func TestCopiesCannotExhaustTheIDsOfAnEntry(t *testing.T) {
	f := newFixture(t)
	full := slices.Repeat([]Command{cmd(Compare{})}, MaxCommands)
	full[0] = forwardedBy(slices.Repeat([]mail.Login{"a"}, idsPerCommand+1)...)
	if r := f.firstReplyAt(spool.SeparateCopiesVersion, full...); mail.KindOf(r.Err) != mail.Limit {
		t.Errorf("in a full entry: %+v", r)
	}
	if r := f.firstReplyAt(spool.SeparateCopiesVersion, full[0]); r.Err != nil {
		t.Errorf("in an entry of its own: %v", r.Err)
	}
}
