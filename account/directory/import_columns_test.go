package directory

import (
	"bytes"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// fullRecords returns an account with a domain, and a user mailbox. Together they set every declared field.
func fullRecords() (account, mailbox Account, domain Domain) {
	route := nexthop.Route{Host: "2001:db8::1", Port: 26, TLS: nexthop.TLSVerify, User: "a b,c@d"}
	fallback := nexthop.Route{Host: "fallback.example", LMTP: true}
	account = Account{Login: "jansen", Addresses: []netip.Addr{sourceIPv4, sourceIPv6}, Plan: PlanPaid, Quota: 1<<30 + 1,
		Contact: `"a b"@example.nl`, Locale: LocaleNL, Inactive: "no", Access: AccessADSL, Route: route, Aliases: []string{"=a", "jörg"},
		Filtered: true, FallbackRoute: fallback, RelayNetworks: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")},
		RADIUSNames: []string{"a b", "c@isp"}, Allowance: &Allowance{3, 1 << 30}, NoLoginAddress: true, SendAs: []string{"*", "@a.example"}}
	account.WhenFull = FullDefers
	account.OutageNotice = "2h"
	account.Name, account.Reference, account.Note = `=Café "Jansen", B.V.`, "+0010102", "@home;=1\r\n\n-\tcall first"
	mailbox = Account{Login: "anna", Owner: "jansen", MailAddresses: []mail.Address{"anna@a.example", "r&d@a.example"}, Quota: 1,
		Aliases: []string{"an"}, NoLoginAddress: true, SendAs: []string{"info@a.example"}}
	domain = Domain{Name: "a.example", Login: "jansen", Route: route, Kind: KindMailbox, Addresses: []string{"a=b", "c|d"},
		FallbackRoute: fallback, Subdomains: true, BackupMX: true,
		AddressRoutes: []AddressRoute{{Addresses: []string{"x", "y"}, Route: route}, {Addresses: []string{"z"}, Route: fallback}}}
	return account, mailbox, domain
}

func TestEveryFieldIsDeclaredOnce(t *testing.T) {
	setByCommands := strings.Fields("Created Changed Version CustomerRoute PartnerRoute MovedIn Removed RemovedWithDomain")
	check := func(record any, cs columns, samples ...any) {
		for field, v := range reflect.ValueOf(record).Elem().Fields() {
			declared := 0
			for _, c := range cs {
				if c.value().UnsafeAddr() == v.UnsafeAddr() {
					declared++
				}
			}
			if slices.Contains(setByCommands, field.Name) {
				declared++
			} else if !slices.ContainsFunc(samples, func(s any) bool { return !reflect.ValueOf(s).FieldByName(field.Name).IsZero() }) {
				t.Errorf("%T.%s needs a value in fullRecords", record, field.Name)
			}
			if declared != 1 {
				t.Errorf("%T.%s is declared %d times; it needs one row in import_columns.go", record, field.Name, declared)
			}
		}
	}
	account, mailbox, domain := fullRecords()
	var a Record
	var d DomainRecord
	check(&a.Account, a.columns(), account, mailbox)
	check(&d.Domain, d.columns(), domain)
}

// drawSubset returns full with random fields cleared, except for the required ones.
func drawSubset[T any](t *rapid.T, full T, required ...string) T {
	for field, v := range reflect.ValueOf(&full).Elem().Fields() {
		if !slices.Contains(required, field.Name) && rapid.Bool().Draw(t, "clear "+field.Name) {
			v.SetZero()
		}
	}
	return full
}

func drawDomain(t *rapid.T) Domain {
	_, _, d := fullRecords()
	d = drawSubset(t, d, "Name", "Login")
	d.SetKind(rapid.SampledFrom([]DomainKind{KindPush, KindMailbox, KindCatchAll}).Draw(t, "kind"))
	return d
}

func TestAccountExportAndImportChangeNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		account, mailbox, _ := fullRecords()
		account.Quota = rapid.Int64Range(0, MaxQuota).Draw(t, "quota")
		account.Inactive = rapid.StringMatching(`no|yes|inactive|[-=+@'",;<öa0]{1,4}( x)?`).Draw(t, "reason")
		want := Record{Account: drawSubset(t, account, "Login"), Domains: domainRecords(drawDomain(t))}
		if rapid.Bool().Draw(t, "mailbox") {
			want = Record{Account: drawSubset(t, mailbox, "Login", "Owner", "MailAddresses", "Quota")}
		}
		var err error
		if want.Account, err = CheckAccount(want.Account); err != nil {
			t.Fatal(err)
		}
		format := rapid.SampledFrom([]Format{FormatCSV, FormatJSONLines}).Draw(t, "format")
		var file bytes.Buffer
		w, _ := NewRecordWriter(&file, format, nil)
		if w.Write(want) != nil || w.Flush() != nil {
			t.Fatal("not written")
		}
		t.Log(file.String())
		var rec Record
		for rec, err = range ReadRecords(&file, "f", format, ExtraColumns{}) {
			if err != nil {
				t.Fatal(err)
			}
		}
		wantAll(t, want.Account, rec.Merge(nil), rec.Merge(&want.Account))
		for i, d := range want.Domains {
			wantAll(t, d.Domain, rec.MergeDomain(i, nil), rec.MergeDomain(i, &d.Domain))
		}
	})
}

func TestDomainExportRestoresAnyDomain(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := drawDomain(t)
		stored := drawDomain(t)
		wantAll(t, reflect.DeepEqual(want, stored), want.HasSameSettings(&stored), len(DomainDifferences(&stored, &want)) == 0)
		names, _ := DomainColumns()
		var row []string
		for _, name := range names {
			row = append(row, want.columns().find(name).text())
		}
		var file bytes.Buffer
		w := textfile.NewWriter(&file)
		if w.Write(names) != nil || w.Write(row) != nil || w.Flush() != nil {
			t.Fatal("not written")
		}
		var got Domain
		for rec, err := range ReadDomains(&file, "f", FormatCSV, ExtraColumns{}) {
			if err == nil {
				got, err = rec.Merge(&stored)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		wantAll(t, want, got)
	})
}

func wantAll[T any](t *rapid.T, want T, results ...T) {
	t.Helper()
	for _, got := range results {
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("got  %+v\nwant %+v", got, want)
		}
	}
}
