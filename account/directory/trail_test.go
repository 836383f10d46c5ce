package directory

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// note writes a record as the machine does.
func (o *office) note(rec AuditRecord) {
	o.t.Helper()
	o.now = o.now.Add(time.Second)
	if err := o.change(func(tx kv.Tx) error { return rec.Apply(tx, o.now) }); err != nil {
		o.t.Fatal(err)
	}
}

func (o *office) trail(login string, before uint64, most int) Trail {
	o.t.Helper()
	a, err := o.reader().Account(mail.Login(login))
	if err != nil || a == nil {
		o.t.Fatal(a, err)
	}
	out, err := o.reader().Trail(a, before, most)
	if err != nil {
		o.t.Fatal(err)
	}
	return out
}

func said(t Trail) string {
	var b strings.Builder
	for _, r := range t.Records {
		fmt.Fprintf(&b, "%s %s [%s] [%s] %s\n", r.Action, r.Object, r.Before, r.After, r.Reason)
	}
	return b.String()
}

// A trail tells what was done to an account, and nothing of others: not of one that had the name before,
// not of whoever had a domain before, and only its own part of what was done to many.
func TestATrailIsAboutOneAccount(t *testing.T) {
	o := newOffice(t)
	step := func() { o.now = o.now.Add(time.Second) }
	o.account("jansen")
	o.note(AuditRecord{Action: "account view", Object: "account/jansen", Reason: "the one before"})
	if err := o.removeAccount("jansen"); err != nil {
		t.Fatal(err)
	}
	step()
	o.account("jansen")
	o.account("zebra")
	o.domain("old.example", "zebra")
	o.note(AuditRecord{Action: "filter set", Object: "domain/old.example", After: "zebra's wishes"})
	step()
	o.domain("old.example", "jansen")
	o.note(AuditRecord{Action: "filter set", Object: "domain/old.example", After: "spam=tag"})
	o.note(AuditRecord{Action: "account view", Object: "account/jansen", Reason: "he phoned"})
	o.note(AuditRecord{Action: "account view", Object: "account/zebra", Reason: "she phoned"})
	o.note(AuditRecord{Action: "queue remove", Object: "3 messages of sender=x", After: "account/jansen 1\naccount/zebra 1\naccount/jansen 2", Reason: "zebra asked"})
	o.note(AuditRecord{Action: "queue hold", Object: "account/jansen 7", Reason: "he asked"})
	o.note(AuditRecord{Action: "lists change", Object: "list/3 entries", After: "block add a@else.example for account zebra\nallow add b@else.example for domain old.example\nblock add c@else.example"})
	o.note(AuditRecord{Action: "block add", Object: "list/d@else.example", After: `{"account":"zebra","list":"block"}`})
	o.note(AuditRecord{Action: "password import", Object: "2 accounts", After: "jansen/office\nzebra"})
	o.note(AuditRecord{Action: "token add", Object: "token/jansen"})
	got := said(o.trail("jansen", 0, 100))
	want := `password import jansen/office [] [] 
lists change allow add b@else.example for domain old.example [] [] 
queue hold account/jansen 7 [] [] he asked
queue remove 2 of account jansen [] [account/jansen 1
account/jansen 2] 
account view account/jansen [] [] he phoned
filter set domain/old.example [] [spam=tag] 
domain set domain/old.example [] [{"domain":"old.example","account":"jansen","version":2}] 
account add account/jansen [] [{"login":"jansen","plan":"free","locale":"en","version":1}] 
`
	if got != want || strings.Contains(got, "zebra") {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// A look goes back by a stretch, and the next one goes on there: each is quick, whatever the others do.
func TestATrailIsReadInStretches(t *testing.T) {
	o := newOffice(t)
	o.account("jansen")
	o.account("zebra")
	if err := o.change(func(tx kv.Tx) error {
		log := auditLog{tx: tx, now: o.now.Add(time.Hour)}
		for i := range 2*trailLook + 100 {
			rec := AuditRecord{Action: "account view", Object: "account/zebra"}
			if i%trailLook == 7 {
				rec.Object = "account/jansen"
			}
			if err := log.append(rec); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	var found []uint64
	calls := 0
	for before := uint64(0); ; calls++ {
		part := o.trail("jansen", before, 1)
		for _, r := range part.Records {
			found = append(found, r.Seq)
		}
		if before = part.Next; before == 0 {
			break
		}
	}
	if want := fmt.Sprint([]uint64{2*trailLook + 10, trailLook + 10, 10, 1}); fmt.Sprint(found) != want || calls > 8 {
		t.Errorf("found %v in %d calls, want %s", found, calls, want)
	}
}

func TestWhatIsAskedOfAnAccountAndItsQuotaMoveNoServer(t *testing.T) {
	o := newOffice(t)
	set := func(change func(*Account)) mail.Time {
		o.now = o.now.Add(time.Minute)
		a := Account{Login: "jansen", Route: Route{Host: "mail.jansen.example"}}
		change(&a)
		if p := o.put(PutAccount{a, AnyVersion})[0]; p.Err() != nil {
			t.Fatal(p)
		}
		o.now = o.now.Add(time.Minute)
		return o.now
	}
	moved := func(since mail.Time, want bool) {
		t.Helper()
		if is, err := o.reader().Moved("jansen", since); is != want || err != nil {
			t.Errorf("moved %v, %v; want %v", is, err, want)
		}
	}
	made := set(func(*Account) {})
	set(func(a *Account) { a.Quota = 1 << 30 })
	o.note(AuditRecord{Action: "account view", Object: "account/jansen"})
	o.account("zebra")
	moved(made, false)
	since := set(func(a *Account) { a.Route.Host = "192.0.2.7" })
	moved(made, true)
	moved(since, false)
	moved(0, true)
}
