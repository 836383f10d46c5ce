package directory

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// appendAudit appends an audit record without copying it to any account.
func (fx *fixture) appendAudit(rec AuditRecord) {
	fx.t.Helper()
	fx.now = fx.now.Add(time.Second)
	if err := fx.update(func(tx kv.Tx) error { return rec.Apply(tx, fx.now) }); err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *fixture) auditPage(login string, before uint64, limit int) AuditPage {
	fx.t.Helper()
	a, err := fx.reader().Account(mail.Login(login))
	if err != nil || a == nil {
		fx.t.Fatal(a, err)
	}
	out, err := fx.reader().AccountAuditPage(a, before, limit)
	if err != nil {
		fx.t.Fatal(err)
	}
	return out
}

func formatAuditPage(page AuditPage) string {
	var b strings.Builder
	for _, r := range page.Records {
		fmt.Fprintf(&b, "%s %s [%s] [%s] %s\n", r.Action, r.Object, r.Before, r.After, r.Reason)
	}
	return b.String()
}

// An account's audit log omits an earlier account with the same login, a domain's previous owner, and other
// accounts' parts of batch operations.
func TestAccountAuditExcludesOtherAccounts(t *testing.T) {
	fx := newFixture(t)
	step := func() { fx.now = fx.now.Add(time.Second) }
	fx.mustPutAccount("jansen")
	fx.appendAudit(AuditRecord{Action: "account view", Object: "account/jansen", Reason: "the one before"})
	if err := fx.removeAccount("jansen"); err != nil {
		t.Fatal(err)
	}
	step()
	fx.mustPutAccount("jansen")
	fx.mustPutAccount("zebra")
	fx.mustPutDomain("old.example", "zebra")
	fx.appendAudit(AuditRecord{Action: "filter set", Object: "domain/old.example", After: "zebra's wishes"})
	step()
	fx.mustPutDomain("old.example", "jansen")
	fx.appendAudit(AuditRecord{Action: "filter set", Object: "domain/old.example", After: "spam=tag"})
	fx.appendAudit(AuditRecord{Action: "account view", Object: "account/jansen", Reason: "he phoned"})
	fx.appendAudit(AuditRecord{Action: "account view", Object: "account/zebra", Reason: "she phoned"})
	fx.appendAudit(AuditRecord{Action: "queue remove", Object: "3 messages of sender=x", After: "account/jansen 1\naccount/zebra 1\naccount/jansen 2", Reason: "zebra asked"})
	fx.appendAudit(AuditRecord{Action: "queue hold", Object: "account/jansen 7", Reason: "he asked"})
	fx.appendAudit(AuditRecord{Action: "lists change", Object: "list/3 entries", After: "block add a@else.example for account zebra\nallow add b@else.example for domain old.example\nblock add c@else.example"})
	fx.appendAudit(AuditRecord{Action: "block add", Object: "list/d@else.example", After: `{"account":"zebra","list":"block"}`})
	fx.appendAudit(AuditRecord{Action: "password import", Object: "2 accounts", After: "jansen/office\nzebra"})
	fx.appendAudit(AuditRecord{Action: "token add", Object: "token/jansen"})
	got := formatAuditPage(fx.auditPage("jansen", 0, 100))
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

// A moved account keeps its creation time, so it can be older than a former account's records.
func TestAuditOfAMovedAccountBeginsAtItsArrival(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen")
	fx.appendAudit(AuditRecord{Action: "account view", Object: "account/jansen", Reason: "former"})
	fx.appendAudit(AuditRecord{Action: "account view", Object: "account/jansen", Reason: "current"})
	movedIn := fx.now.Add(-time.Second)
	if err := fx.update(func(tx kv.Tx) error { return SetMovedIn(tx, "jansen", movedIn) }); err != nil {
		t.Fatal(err)
	}
	if got := formatAuditPage(fx.auditPage("jansen", 0, 100)); got != "account view account/jansen [] [] current\n" {
		t.Errorf("got %q", got)
	}
}

// Each page scans a bounded range and the next page continues there, so requests stay fast however many records
// other accounts have.
func TestAccountAuditIsPaginated(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen")
	fx.mustPutAccount("zebra")
	if err := fx.update(func(tx kv.Tx) error {
		log := auditLog{tx: tx, now: fx.now.Add(time.Hour)}
		for i := range 2*maxAuditScan + 100 {
			rec := AuditRecord{Action: "account view", Object: "account/zebra"}
			if i%maxAuditScan == 7 {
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
		page := fx.auditPage("jansen", before, 1)
		for _, r := range page.Records {
			found = append(found, r.Seq)
		}
		if before = page.Next; before == 0 {
			break
		}
	}
	if want := fmt.Sprint([]uint64{2*maxAuditScan + 10, maxAuditScan + 10, 10, 1}); fmt.Sprint(found) != want || calls > 8 {
		t.Errorf("found %v in %d calls, want %s", found, calls, want)
	}
}

func TestViewsAndQuotaChangesAreNotRouteChanges(t *testing.T) {
	fx := newFixture(t)
	set := func(change func(*Account)) mail.Time {
		fx.now = fx.now.Add(time.Minute)
		a := Account{Login: "jansen", Route: nexthop.Route{Host: "mail.jansen.example"}}
		change(&a)
		if p := fx.putAccounts(PutAccount{Account: a, IfVersion: AnyVersion})[0]; p.Err() != nil {
			t.Fatal(p)
		}
		fx.now = fx.now.Add(time.Minute)
		return fx.now
	}
	wantChanged := func(since mail.Time, want bool) {
		t.Helper()
		if got, err := fx.reader().RouteChangedSince("jansen", since); got != want || err != nil {
			t.Errorf("moved %v, %v; want %v", got, err, want)
		}
	}
	created := set(func(*Account) {})
	set(func(a *Account) { a.Quota = 1 << 30 })
	fx.appendAudit(AuditRecord{Action: "account view", Object: "account/jansen"})
	fx.mustPutAccount("zebra")
	wantChanged(created, false)
	since := set(func(a *Account) { a.Route.Host = "192.0.2.7" })
	wantChanged(created, true)
	wantChanged(since, false)
	wantChanged(0, true)
}

func TestStoredOwnersDecideWhoSeesAListChange(t *testing.T) {
	rec := AuditRecord{Action: "lists change", Object: "list/3 entries", After: "a for account jansen\nb, reworded\nc, reworded",
		Batch: &AuditBatch{Owners: []ListOwner{{Account: "zebra"}, {Account: "jansen"}, {Domain: "shop.example"}}}}
	if logins, domains := mentionedNames(&rec); !slices.Contains(logins, "zebra") || !slices.Contains(domains, "shop.example") {
		t.Errorf("the record mentions %q and %q", logins, domains)
	}
	f := auditFilter{login: "jansen", hadDomain: func(name string, _ uint64) bool { return name == "shop.example" }}
	if !f.keep(&rec) || rec.After != "b, reworded\nc, reworded" || rec.Batch != nil {
		t.Errorf("the account sees %+v", rec)
	}
}
