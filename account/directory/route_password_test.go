package directory

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

func routeWith(t *testing.T, text, password string) nexthop.Route {
	t.Helper()
	r, err := nexthop.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	r.Password = password
	return r
}

func TestARoutePasswordStaysWithItsHostAndSetter(t *testing.T) {
	fx := newFixture(t)
	for i, step := range []struct {
		by                         RouteSetter
		route, given, want, change string
	}{
		{RouteUnstated, "me@a.example", "secret1", "secret1", "set"},
		{RouteUnstated, "me@a.example:587", "", "secret1", ""},
		{RouteUnstated, "me@a.example:587", "secret2", "secret2", "changed"},
		{RouteUnstated, "me@b.example:587", "", "", "removed"},
		{RouteUnstated, "me@a.example", "secret3", "secret3", "set"},
		{RouteByCustomer, "me@a.example/none", "", "", "removed"},
		{RouteByCustomer, "me@a.example", "secret4", "secret4", "set"},
		{RouteByCustomer, "me@a.example:587", "", "secret4", ""},
		{RouteByPartner, "me@a.example:587", "", "", "removed"},
	} {
		err := fx.put(Account{Login: "jansen", Route: routeWith(t, step.route, step.given)}, step.by)
		a, _ := fx.reader().Account("jansen")
		if err != nil || a.Route.Password != step.want {
			t.Fatalf("step %d: the password is %q, %v; want %q", i, a.Route.Password, err, step.want)
		}
		rec := fx.auditRecords()[i]
		_, change, _ := strings.Cut(strings.TrimSuffix(rec.After, `"}`), `"route_password":"`)
		if change != step.change || strings.Contains(rec.Before+rec.After, "secret") {
			t.Errorf("step %d: the audit record is %+v", i, rec)
		}
	}
	own := Account{Login: "jansen", Route: routeWith(t, "me@a.example", "secret")}
	err := fx.put(own, RouteByCustomer)
	if own.Route.Password = ""; err != nil || fx.put(own, RouteUnstated) != nil {
		t.Fatal(err)
	}
	if a, _ := fx.reader().Account("jansen"); !a.CustomerRoute || a.Route.Password != "secret" {
		t.Errorf("writing the route back without its password left %+v", a)
	}
	for _, route := range []string{"lmtp://a.example", "a.example/cert=gateway"} {
		for _, by := range []RouteSetter{RouteByCustomer, RouteByPartner} {
			wantKind(t, fx.put(Account{Login: "jansen", Route: routeWith(t, route, "")}, by), mail.Denied, "only the provider")
		}
	}
}

func TestADomainLeavesItsRoutesAndPasswordsWithItsFormerOwner(t *testing.T) {
	old := Domain{Login: "jansen", Route: routeWith(t, "me@a.example", "secret"), FallbackRoute: routeWith(t, "me@b.example", "secret")}
	moved := Domain{Login: "devries", Route: old.Route.WithoutPassword(), FallbackRoute: old.FallbackRoute.WithoutPassword()}
	if err := moved.CompleteRoutes(&old, RouteUnstated); err != nil || moved.Route.Password+moved.FallbackRoute.Password != "" {
		t.Errorf("the new owner got a password: %v", err)
	}
	if !moved.DropFormerRoute(&old) || !moved.DropFormerFallback(&old) {
		t.Errorf("the new owner got a route: %+v", moved)
	}
}

func TestAnExportKeepsRoutesAndOmitsPasswords(t *testing.T) {
	route := routeWith(t, `lmtps://CORP\a b,c;d|e(f)=@g@[2001:db8::1]:2424/cert=gateway/pin=`+strings.Repeat("ab", 32), "secret")
	a := Account{Login: "jansen", Plan: PlanFree, Locale: LocaleEN, Route: route, FallbackRoute: route, RADIUSNames: []string{`corp\jan jansen`, "+3120,1@dsl.example"}}
	d := Domain{Name: "jansen.example", Login: "jansen", Route: route, FallbackRoute: route, Subdomains: true, BackupMX: true}
	for _, format := range []Format{FormatCSV, FormatJSONLines} {
		var file strings.Builder
		w, _ := NewRecordWriter(&file, format, nil)
		if w.Write(Record{Account: a, Domains: domainRecords(d)}) != nil || w.Flush() != nil || strings.Contains(file.String(), "secret") {
			t.Fatal(file.String())
		}
		records := 0
		for rec, err := range ReadRecords(strings.NewReader(file.String()), "file", format, ExtraColumns{}) {
			if records++; err != nil {
				t.Fatal(err)
			}
			gotAccount, gotDomain := rec.Merge(nil), rec.MergeDomain(0, nil)
			if gotAccount.CompleteRoutes(&a, RouteUnstated) != nil || gotDomain.CompleteRoutes(&d, RouteUnstated) != nil || !reflect.DeepEqual(gotAccount, a) || !gotDomain.HasSameSettings(&d) {
				t.Errorf("%s became %+v %+v", file.String(), gotAccount, gotDomain)
			}
		}
		if records != 1 {
			t.Errorf("%s has %d records", file.String(), records)
		}
	}
}

func TestImportErrorsDoNotRepeatAPassword(t *testing.T) {
	for _, password := range []string{"secret", "secret,secret", "secret secret", "secret|secret", "secret(secret", "25;secret"} {
		for _, file := range []string{"login,route\njansen,\"smtps://me:%s@a.example\"\n", "login,domains\njansen,\"b.example=smtps://me:%s@a.example\"\n"} {
			if got := readAll(fmt.Sprintf(file, password), FormatCSV); strings.Contains(got, "secret") || !strings.Contains(got, "password") {
				t.Errorf("%q: %s", password, got)
			}
		}
	}
}

func TestAPasswordAloneIsNotAttachedToACustomersRoute(t *testing.T) {
	old := &Account{Route: nexthop.Route{Host: "own.example", User: "gw"}, CustomerRoute: true}
	for by, wantErr := range map[RouteSetter]bool{RouteUnstated: true, RouteByOperator: false, RouteByCustomer: false} {
		a := *old
		a.Route.Password = "rotated"
		if err := a.CompleteRoutes(old, by); (err != nil) != wantErr {
			t.Errorf("setter %d: %v", by, err)
		}
	}
}
