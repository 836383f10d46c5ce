package directory

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// fixture is a directory on an in-memory state store, with helpers for operator commands.
type fixture struct {
	t     testing.TB
	store *kv.Store
	now   mail.Time
}

func newFixture(t testing.TB) *fixture {
	t.Helper()
	fx := openFixture(t)
	t.Cleanup(func() { fx.store.Close() })
	return fx
}

// openFixture is like newFixture, but the caller must close the store.
func openFixture(t testing.TB) *fixture {
	t.Helper()
	s, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	return &fixture{t: t, store: s, now: 1_000_000}
}

func (fx *fixture) reader() Reader {
	return Reader{R: fx.store, ProviderDomains: []mail.Domain{"provider.example", "isp.example"}}
}

// update advances the clock by a second and runs f in one transaction.
func (fx *fixture) update(f func(tx kv.Tx) error) error {
	fx.t.Helper()
	fx.now += 1_000_000
	tx := fx.store.Begin()
	overlay := kv.NewOverlay(tx)
	err := f(overlay)
	if err == nil {
		if err := overlay.Apply(); err != nil {
			fx.t.Fatal(err)
		}
	}
	if err := tx.Commit(); err != nil {
		fx.t.Fatal(err)
	}
	return err
}

func (fx *fixture) putAccounts(items ...PutAccount) []PutResult {
	fx.t.Helper()
	var results []PutResult
	if err := fx.update(func(tx kv.Tx) (err error) {
		results, err = PutAccounts{Items: items, By: "tester"}.Apply(tx, fx.now)
		return err
	}); err != nil {
		fx.t.Fatal(err)
	}
	return results
}

func (fx *fixture) putDomains(items ...PutDomain) []PutResult {
	fx.t.Helper()
	var results []PutResult
	if err := fx.update(func(tx kv.Tx) (err error) {
		results, err = PutDomains{Items: items, By: "tester"}.Apply(tx, fx.now)
		return err
	}); err != nil {
		fx.t.Fatal(err)
	}
	return results
}

// mustPutAccount writes an account and fails the test if it is rejected.
func (fx *fixture) mustPutAccount(login string, opts ...func(*Account)) {
	fx.t.Helper()
	a := Account{Login: mail.Login(login)}
	for _, f := range opts {
		f(&a)
	}
	if p := fx.putAccounts(PutAccount{Account: a, IfVersion: AnyVersion})[0]; p.Err() != nil {
		fx.t.Fatalf("account %s: %v", login, p.Err())
	}
}

func (fx *fixture) mustPutDomain(name, login string) {
	fx.t.Helper()
	if p := fx.putDomains(PutDomain{Domain{Name: mail.Domain(name), Login: mail.Login(login)}, AnyVersion})[0]; p.Err() != nil {
		fx.t.Fatalf("domain %s: %v", name, p.Err())
	}
}

func (fx *fixture) removeAccount(login string) error {
	return fx.update(func(tx kv.Tx) error { return RemoveAccount{Login: mail.Login(login), By: "tester"}.Apply(tx, fx.now) })
}

func (fx *fixture) removeDomain(name string) error {
	return fx.update(func(tx kv.Tx) error { return RemoveDomain{mail.Domain(name), "tester"}.Apply(tx, fx.now) })
}

func withAddresses(addrs ...string) func(*Account) {
	return func(a *Account) {
		for _, s := range addrs {
			a.Addresses = append(a.Addresses, netip.MustParseAddr(s))
		}
	}
}

func withAliases(names ...string) func(*Account) {
	return func(a *Account) { a.Aliases = names }
}

// auditRecords returns all audit records, oldest first.
func (fx *fixture) auditRecords() []AuditRecord {
	fx.t.Helper()
	var out []AuditRecord
	var err error
	for r := range fx.reader().Audit(0, &err) {
		out = append(out, r)
	}
	if err != nil {
		fx.t.Fatal(err)
	}
	return out
}

func wantKind(t *testing.T, err error, kind mail.Kind, wantText string) {
	t.Helper()
	if err == nil || mail.KindOf(err) != kind || !strings.Contains(err.Error(), wantText) {
		t.Fatalf("got %v (%v), want %v with %q", err, mail.KindOf(err), kind, wantText)
	}
}

func TestAnAccountIsWrittenAndReadBack(t *testing.T) {
	fx := newFixture(t)
	p := fx.putAccounts(PutAccount{Account: Account{
		Login: "Jansen", Addresses: []netip.Addr{netip.MustParseAddr("::ffff:192.0.2.10")},
		Contact: "Jan@Example.NL", Route: nexthop.Route{Host: "Mail.Jansen.Example", Port: 2525}, Aliases: []string{"Info"},
	}})[0]
	if p != (PutResult{Version: 1, Created: true}) {
		t.Fatalf("put: %+v", p)
	}
	a, err := fx.reader().Account("jansen")
	if err != nil || a == nil {
		t.Fatal(a, err)
	}
	got := fmt.Sprintf("%s %s %s %s %s %s %s %v %d", a.Login, a.Addresses, a.Contact, a.Route, a.Aliases, a.Plan, a.Locale, a.Created, a.Version)
	want := "jansen [192.0.2.10] Jan@example.nl mail.jansen.example:2525 [info] free en 2000000 1"
	if got != want {
		t.Fatalf("got  %s\nwant %s", got, want)
	}
	if none, err := fx.reader().Account("pietersen"); none != nil || err != nil {
		t.Fatal(none, err)
	}
}

func TestAWriterWhoSawAnOlderVersionIsRefused(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen")
	wantKind(t, fx.putAccounts(PutAccount{Account: Account{Login: "jansen"}, IfVersion: 0})[0].Err(), mail.Exists, "already exists")
	if p := fx.putAccounts(PutAccount{Account: Account{Login: "jansen", Quota: 5}, IfVersion: 1})[0]; p != (PutResult{Version: 2}) {
		t.Fatalf("%+v", p)
	}
	wantKind(t, fx.putAccounts(PutAccount{Account: Account{Login: "jansen", Quota: 6}, IfVersion: 1})[0].Err(), mail.Conflict, "version 2, expected 1")
	wantKind(t, fx.putAccounts(PutAccount{Account: Account{Login: "nobody"}, IfVersion: 3})[0].Err(), mail.NotFound, "nobody")
	a, _ := fx.reader().Account("jansen")
	if a.Quota != 5 || a.Created != 2_000_000 || a.Changed <= a.Created {
		t.Fatalf("%+v", a)
	}
}

func TestWritingTheSameAgainChangesNothing(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen", withAddresses("192.0.2.1"), withAliases("info"))
	fx.mustPutDomain("jansen.example", "jansen")
	fx.mustPutAccount("jansen", withAddresses("192.0.2.1"), withAliases("INFO"))
	fx.mustPutDomain("Jansen.Example.", "jansen")
	if n := len(fx.auditRecords()); n != 2 {
		t.Fatalf("%d audit records, want 2", n)
	}
	if a, _ := fx.reader().Account("jansen"); a.Version != 1 {
		t.Fatalf("version %d", a.Version)
	}
}

func TestOneWrongItemLeavesTheOthers(t *testing.T) {
	fx := newFixture(t)
	results := fx.putAccounts(PutAccount{Account: Account{Login: "a"}}, PutAccount{Account: Account{Login: "b", Plan: "gold"}}, PutAccount{Account: Account{Login: "c"}})
	if results[0].Err() != nil || results[2].Err() != nil {
		t.Fatal(results)
	}
	wantKind(t, results[1].Err(), mail.Invalid, `plan "gold"`)
	if len(fx.auditRecords()) != 2 {
		t.Fatal(fx.auditRecords())
	}
}

func TestAccountValidation(t *testing.T) {
	many := make([]netip.Addr, MaxAddresses+1)
	for i := range many {
		many[i] = netip.AddrFrom4([4]byte{10, 0, 0, byte(i)})
	}
	cases := map[string]Account{
		"character":                {Login: "jan sen"},
		"empty":                    {},
		"locale":                   {Login: "j", Locale: "fr"},
		"access":                   {Login: "j", Access: "cable"},
		"too many fixed addresses": {Login: "j", Addresses: many},
		"given twice":              {Login: "j", Addresses: []netip.Addr{many[0], many[0]}},
		"cannot be a fixed":        {Login: "j", Addresses: []netip.Addr{{}}},
		"local part":               {Login: "j", Aliases: []string{"a@b"}},
		"without quotes":           {Login: "j", Aliases: []string{`"a b"`}},
		"the account's login":      {Login: "j", Aliases: []string{"J"}},
		"contact":                  {Login: "j", Contact: "nobody"},
		"quota":                    {Login: "j", Quota: -1},
		"one line":                 {Login: "j", Inactive: "not\r\n250 paid"},
		"specify the host":         {Login: "j", Route: nexthop.Route{Port: 25}},
		"TLS policy":               {Login: "j", Route: nexthop.Route{Host: "h", TLS: "maybe"}},
		"neither an IP address":    {Login: "j", Route: nexthop.Route{Host: "192.0.2"}},
		"not a valid delivery":     {Login: "j", Route: nexthop.Route{Host: "0.0.0.0"}},
	}
	fx := newFixture(t)
	for wantText, a := range cases {
		wantKind(t, fx.putAccounts(PutAccount{Account: a, IfVersion: AnyVersion})[0].Err(), mail.Invalid, wantText)
	}
	if len(fx.auditRecords()) != 0 {
		t.Fatal("a refused write left an audit record")
	}
}

func TestNamesAndAddressesHaveOneOwner(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen", withAddresses("192.0.2.1"), withAliases("info"))
	for wantText, a := range map[string]Account{
		"alias of account jansen":            {Login: "info"},
		"alias info belongs to account jan":  {Login: "p", Aliases: []string{"Info"}},
		"alias jansen belongs to":            {Login: "p", Aliases: []string{"jansen"}},
		"address 192.0.2.1 belongs to accou": {Login: "p", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}},
	} {
		wantKind(t, fx.putAccounts(PutAccount{Account: a, IfVersion: AnyVersion})[0].Err(), mail.Exists, wantText)
	}
	// Conflicts within one command are detected too.
	results := fx.putAccounts(PutAccount{Account: Account{Login: "x", Aliases: []string{"sales"}}}, PutAccount{Account: Account{Login: "sales"}})
	wantKind(t, results[1].Err(), mail.Exists, "alias of account x")
	// A released alias or address can be reused.
	fx.mustPutAccount("jansen")
	fx.mustPutAccount("p", withAddresses("192.0.2.1"), withAliases("info"))
	if login, _ := fx.reader().ByAddress(netip.MustParseAddr("::ffff:192.0.2.1")); login != "p" {
		t.Fatal(login)
	}
}

func TestADomainNeedsItsAccount(t *testing.T) {
	fx := newFixture(t)
	wantKind(t, fx.putDomains(PutDomain{Domain{Name: "x.example", Login: "nobody"}, 0})[0].Err(), mail.NotFound, "nobody")
	fx.mustPutAccount("jansen")
	fx.mustPutDomain("jansen.example", "jansen")
	wantKind(t, fx.removeAccount("jansen"), mail.Conflict, "still has domains (1)")
	if err := fx.removeDomain("jansen.example"); err != nil {
		t.Fatal(err)
	}
	wantKind(t, fx.removeDomain("jansen.example"), mail.NotFound, "jansen.example")
	if err := fx.removeAccount("jansen"); err != nil {
		t.Fatal(err)
	}
	wantKind(t, fx.removeAccount("jansen"), mail.NotFound, "jansen")
}

func TestAnAccountHasABoundedNumberOfDomains(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen")
	if err := fx.update(func(tx kv.Tx) error { return setDomainCount(tx, "jansen", MaxDomains-1) }); err != nil {
		t.Fatal(err)
	}
	fx.mustPutDomain("last.example", "jansen")
	wantKind(t, fx.putDomains(PutDomain{Domain{Name: "more.example", Login: "jansen"}, 0})[0].Err(), mail.Limit, "has reached the limit")
}

func TestTooLargeACommandIsRefusedWhole(t *testing.T) {
	fx := newFixture(t)
	items := make([]PutAccount, MaxBatch+1)
	for i := range items {
		items[i].Account.Login = mail.Login(fmt.Sprint("a", i))
	}
	for _, p := range fx.putAccounts(items...) {
		wantKind(t, p.Err(), mail.Limit, "too many items in one command: 501")
	}
}

func TestEveryChangeIsAuditedWithBeforeAndAfter(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen")
	fx.mustPutAccount("jansen", func(a *Account) { a.Route = nexthop.Route{Host: "mail.jansen.example"} })
	fx.mustPutDomain("jansen.example", "jansen")
	if err := fx.removeDomain("jansen.example"); err != nil {
		t.Fatal(err)
	}
	if err := fx.removeAccount("jansen"); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, r := range fx.auditRecords() {
		got = append(got, fmt.Sprintf("%d %s %s %s [%s] [%s]", r.Seq, r.By, r.Action, r.Object, r.Before, r.After))
	}
	const v1 = `{"login":"jansen","plan":"free","locale":"en","version":1}`
	const v2 = `{"login":"jansen","plan":"free","locale":"en","route":"mail.jansen.example","version":2}`
	const d1 = `{"domain":"jansen.example","account":"jansen","version":1}`
	want := []string{
		"1 tester account add account/jansen [] [" + v1 + "]",
		"2 tester account set account/jansen [" + v1 + "] [" + v2 + "]",
		"3 tester domain add domain/jansen.example [] [" + d1 + "]",
		"4 tester domain remove domain/jansen.example [" + d1 + "] []",
		"5 tester account remove account/jansen [" + v2 + "] []",
	}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Fatalf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestTheAuditKeepsANumberOfRecords(t *testing.T) {
	fx := newFixture(t)
	const keep = 10
	for i := range 25 {
		if err := fx.update(func(tx kv.Tx) error {
			log := auditLog{tx: tx, now: fx.now, maxRecords: keep}
			return log.append(AuditRecord{Action: fmt.Sprint("act ", i+1)})
		}); err != nil {
			t.Fatal(err)
		}
	}
	if err := fx.update(func(tx kv.Tx) error { return AuditRecord{By: "x", Action: "act 26"}.Apply(tx, fx.now) }); err != nil {
		t.Fatal(err)
	}
	recs := fx.auditRecords()
	if len(recs) != keep+1 || recs[0].Seq != 16 || recs[10].Action != "act 26" || recs[10].At != fx.now {
		t.Fatalf("%d records, first %+v", len(recs), recs[0])
	}
	var err error
	var newest []uint64
	for r := range fx.reader().AuditNewest(20, &err) {
		newest = append(newest, r.Seq)
	}
	if err != nil || fmt.Sprint(newest) != "[19 18 17 16]" {
		t.Fatal(newest, err)
	}
}

func TestADamagedRowIsReportedAndDoesNotStopAList(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("a")
	fx.mustPutAccount("b")
	fx.mustPutAccount("c")
	if err := fx.update(func(tx kv.Tx) error { return tx.Set(accountKey("b"), []byte{0xff}) }); err != nil {
		t.Fatal(err)
	}
	var err error
	n := 0
	for range fx.reader().Accounts("", &err) {
		n++
	}
	if n != 2 || mail.KindOf(err) != mail.Broken {
		t.Fatal(n, err)
	}
}
