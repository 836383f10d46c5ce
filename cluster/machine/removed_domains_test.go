package machine

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// domainFixture is a machine with the accounts a and bb, in which a owns a.example with all kinds of data.
type domainFixture struct {
	*fixture
	protocol int
	original map[string]string
}

func newDomainFixture(t *testing.T, protocol int) *domainFixture {
	f := &domainFixture{fixture: newFixture(t), protocol: protocol}
	var recipients []string
	for i := range 1200 { // several chunks
		recipients = append(recipients, fmt.Sprint("user ", i))
	}
	f.run(assignDomain("a"), relay.PutDKIM{Login: "a", Domain: "a.example", RSA: []byte("private key")},
		relay.PutForward{Login: "a", From: "info@a.example", To: []mail.Address{"x@world.example"}, MaxForwards: 9},
		policy.Put{Scope: policy.Scope{Login: "a", Domain: "a.example"}, Set: policy.Settings{"spam": "reject"}},
		learned.ChangeRecipients{Domain: "a.example", Replace: true, Add: recipients},
		catalog.Configure{Login: "a", Domain: "a.example", Key: &catalog.Key{ID: 7, Public: "age1", Wrapped: []byte{1}}})
	f.original = f.active()
	return f
}

// assignDomain gives a.example to each of the accounts in turn, in one command.
func assignDomain(logins ...mail.Login) (c directory.PutDomains) {
	for _, login := range logins {
		c.Items = append(c.Items, directory.PutDomain{Domain: directory.Domain{Name: "a.example", Login: login}, IfVersion: directory.AnyVersion})
	}
	return c
}

// run applies commands that must succeed, one per second, and returns the last reply.
func (f *domainFixture) run(commands ...any) (reply any) {
	f.t.Helper()
	for _, payload := range commands {
		if c, ok := payload.(spool.Reassign); ok {
			payload = Screened[MirroredReassign]{Command: MirroredReassign{Reassign: c}}
		}
		c, ok := payload.(Command)
		if !ok {
			c = cmd(payload)
		}
		f.at = f.at.Add(time.Second)
		replies, _ := f.apply(f.next, c.appendTo(Header{At: f.at, Protocol: f.protocol}.AppendTo(nil)))
		if f.next++; replies[0][0].Err != nil {
			f.t.Fatalf("%T: %v", payload, replies[0][0].Err)
		}
		reply = replies[0][0].Value
	}
	return reply
}

func (f *domainFixture) records(prefixes ...string) map[string]string {
	all := map[string]string{}
	var err error
	for _, p := range prefixes {
		for k, v := range f.db.Scan([]byte(p), kv.PrefixEnd([]byte(p)), &err) {
			all[string(k)] = string(v)
		}
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return all
}

// active returns the DKIM, forward, filter, mirror and recipient records that are in effect.
func (f *domainFixture) active() map[string]string {
	return f.records("Rk/", "Rf/", "f/", "mirm/", "F/a\x00r", "F/bb\x00r")
}

func (f *domainFixture) retained() map[string]string { return f.records("Dr/", "Ds/", "Dx/", "mirr/") }

func TestDomainDataIsRestoredToTheSameAccount(t *testing.T) {
	remove := directory.RemoveDomain{Name: "a.example"}
	for name, leave := range map[string][]any{
		"removed":                  {remove},
		"removed under DNS watch":  {RemoveWatchedDomain{remove}},
		"moved":                    {assignDomain("bb")},
		"moved twice in one batch": {assignDomain("bb", "bb")},
		"added to another account": {remove, assignDomain("bb"), remove, directory.ExpireDomains{}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newDomainFixture(t, 14)
			for _, c := range leave {
				if f.run(c); len(f.active()) > 0 {
					t.Fatalf("after %T, %d records are still in effect", c, len(f.active()))
				}
			}
			if found, err := (catalog.Reader{R: f.db}).HasMirrors(); err != nil || !found {
				t.Errorf("the retained mirror does not count as a mirror: %v", err)
			}
			f.run(assignDomain("a"))
			if !maps.Equal(f.active(), f.original) || len(f.retained())+len(f.records("mird/")) > 0 {
				t.Errorf("%d of %d records restored, %d still retained", len(f.active()), len(f.original), len(f.retained()))
			}
		})
	}
}

func TestRetainedDomainDataIsDestroyed(t *testing.T) {
	remove := directory.RemoveDomain{Name: "a.example"}
	later := func(f *domainFixture) { f.at = f.at.Add(DefaultSettings().Spool.TrashRetention) }
	for name, destroy := range map[string]func(*domainFixture){
		"on expiry":              func(f *domainFixture) { f.run(remove); later(f); f.run(directory.ExpireDomains{}) },
		"when added too late":    func(f *domainFixture) { f.run(remove); later(f); f.run(assignDomain("a")) },
		"with the account":       func(f *domainFixture) { f.run(remove, directory.RemoveAccount{Login: "a"}, accountCmd("a", 1000)) },
		"under protocol 13":      func(f *domainFixture) { f.run(remove) },
		"with a trash life of 0": func(f *domainFixture) { s := DefaultSettings(); s.Spool.TrashRetention = 0; f.run(s, remove) },
		"by an operator's choice": func(f *domainFixture) {
			f.run(remove, directory.PurgeDomain{Domain: directory.AccountDomain{Login: "a", Name: "a.example"}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			protocol := 14
			if name == "under protocol 13" {
				protocol = 13
			}
			f := newDomainFixture(t, protocol)
			destroy(f)
			if len(f.retained()) > 0 || len(f.records("mird/")) != 1 {
				t.Errorf("%d records are retained, and %d mirror keys are marked for destruction", len(f.retained()), len(f.records("mird/")))
			}
			if f.run(assignDomain("a")); len(f.active()) > 0 {
				t.Errorf("%d records were restored", len(f.active()))
			}
		})
	}
}

// enqueue stores a message for account a, as received mail or as a notice from this server.
func (f *domainFixture) enqueue(notice bool, to ...mail.Address) mail.ID {
	const body = "a message"
	e := spool.Enqueue{Envelope: mail.Envelope{From: "s@world.example"}, Size: int64(len(body)), Targets: []spool.Target{{Queue: "account/a"}}}
	for _, a := range to {
		e.Targets[0].To = append(e.Targets[0].To, mail.Recipient{Address: a})
	}
	c := cmd(EnqueueFiltered{Message: spool.EnqueueFiltered{Enqueue: e}})
	if notice {
		c = cmd(e)
	}
	c.data = []byte(body)
	return f.run(c).(spool.EnqueueResult).ID
}

func (f *domainFixture) wantQueued(q spool.QueueName, want ...string) {
	f.t.Helper()
	var got []string
	var err error
	for m := range (spool.Reader{R: f.db}).Messages(q, 0, &err) {
		var parts []string
		for _, r := range m.To {
			parts = append(parts, string(r.Address))
		}
		if m.Hold != nil {
			parts = append(parts, "held")
		}
		got = append(got, strings.Join(parts, " "))
	}
	if err != nil || !slices.Equal(got, want) {
		f.t.Errorf("%s has %q, want %q (%v)", q, got, want, err)
	}
}

func TestReassignMovesOnlyTheDomainsMail(t *testing.T) {
	f := newDomainFixture(t, 14)
	c := spool.Reassign{Domain: "a.example", From: "account/a", To: "bb", IDs: []mail.ID{
		f.enqueue(false, "1@a.example", "1@other.example"), f.enqueue(false, "2@a.example"), f.enqueue(true, "postmaster@a.example"), f.enqueue(false, "3@other.example")}}
	f.run(actCmd(spool.ActHold, "account/a", c.IDs[1]), assignDomain("bb"))

	if got := f.run(c).(spool.ReassignResult); got.Moved != 1 || got.OverQuota != 1 { // only one fits in bb's quota
		t.Errorf("%+v", got)
	}
	f.wantQueued("account/a", "1@other.example", "2@a.example held", "postmaster@a.example", "3@other.example")

	if got := f.run(accountCmd("bb", 1000), c).(spool.ReassignResult); got.Moved != 1 || got.OverQuota != 0 {
		t.Errorf("repeated: %+v", got)
	}
	f.wantQueued("account/a", "1@other.example", "postmaster@a.example", "3@other.example")
	f.wantQueued("account/bb", "1@a.example", "2@a.example held")
}

func TestReassignMovesRestoredMailButNoNotice(t *testing.T) {
	f := newDomainFixture(t, 23)
	c := spool.Reassign{Domain: "a.example", From: "account/a", To: "bb"}
	for from, to := range map[mail.Address]mail.Address{mail.Null: "notice@a.example", "eva@world.example": "restored@a.example"} {
		untracked := cmd(spool.Enqueue{Envelope: mail.Envelope{From: from}, Targets: []spool.Target{{Queue: c.From, To: []mail.Recipient{{Address: to}}}}, Size: 3})
		untracked.data = []byte("x\r\n")
		c.IDs = append(c.IDs, f.run(untracked).(spool.EnqueueResult).ID)
	}
	f.run(assignDomain("bb"), c)
	f.wantQueued("account/a", "notice@a.example")
	f.wantQueued("account/bb", "restored@a.example")
}

func TestReassignLeavesASuspensionBehind(t *testing.T) {
	f := newDomainFixture(t, 14)
	id := f.enqueue(false, "1@a.example", "1@other.example")
	suspended := (&rulebook.Rule{ID: 1, Spec: rulebook.Spec{Action: rulebook.Suspend}}).NewHold(&spool.Txn{})
	hold := spool.Act{Action: spool.ActHold, Items: []spool.Item{{Queue: "account/a", ID: id}}, By: suspended.By, Reason: suspended.Reason}
	f.run(hold, assignDomain("bb"), spool.Reassign{Domain: "a.example", From: "account/a", To: "bb", IDs: []mail.ID{id}})
	f.wantQueued("account/a", "1@other.example held")
	f.wantQueued("account/bb", "1@a.example")
}

func TestReassignDeliversToTheMailboxOfAMailboxDomain(t *testing.T) {
	f := newDomainFixture(t, 14)
	id, mailboxDomain := f.enqueue(false, "1@a.example"), assignDomain("bb")
	mailboxDomain.Items[0].Domain.Kind = directory.KindCatchAll
	f.run(mailboxDomain, spool.Reassign{Domain: "a.example", From: "account/a", To: "bb", IDs: []mail.ID{id}})
	f.wantQueued("account/a")
	f.wantQueued("mailbox/bb", "1@a.example")
}
