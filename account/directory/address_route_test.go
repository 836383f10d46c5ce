package directory

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail/nexthop"
)

func routeFor(text, password string, by RouteSetter, addresses ...string) AddressRoute {
	route, _ := nexthop.Parse(text)
	route.Password = password
	return AddressRoute{Addresses: addresses, Route: route, SetBy: by}
}

func splitDomain(routes ...AddressRoute) Domain {
	return Domain{Name: "school.example", Login: "school", AddressRoutes: routes}
}

func numberedAddresses(n int) (out []string) {
	for i := range n {
		out = append(out, fmt.Sprintf("%060d", i))
	}
	return out
}

func TestAddressRoutesAreValidatedAndCanonical(t *testing.T) {
	var tooMany []AddressRoute
	for i := range MaxAddressRoutes + 1 {
		tooMany = append(tooMany, routeFor(fmt.Sprintf("mx%d.example", i), "", 0, fmt.Sprint("user", i)))
	}
	for want, routes := range map[string][]AddressRoute{
		"anna@school.example=b.example eva@school.example=b.example bob@school.example=a.example": {
			routeFor("a.example", "", 0, "Bob@School.Example", "bob"), routeFor("B.example", "", 0, "eva"), routeFor("b.example", "", 0, "anna")},
		"has two routes":         {routeFor("a.example", "", 0, "bob"), routeFor("b.example", "", 0, "BOB")},
		"the route is empty":     {routeFor("", "", 0, "bob")},
		"at least one address":   {routeFor("a.example", "", 0)},
		"the part before the @":  {routeFor("a.example", "", 0, "bob@other.example")},
		"too many different":     tooMany,
		"too many addresses wit": {routeFor("a.example", "", 0, numberedAddresses(MaxRoutedAddresses+1)...)},
	} {
		d, err := CheckDomain(splitDomain(routes...))
		if got := fmt.Sprint(d.FormatAddressRoutes(), err); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestAddressRoutesFollowTheRulesOfOtherRoutes(t *testing.T) {
	for name, c := range map[string]struct {
		change AddressRoute
		want   string
	}{
		"an operator keeps the password":  {routeFor("u@a.example:587", "", RouteByOperator, "bob"), "secret 1"},
		"an import keeps the password":    {routeFor("u@a.example", "", RouteUnstated, "eva"), "secret 1"},
		"another host gets no password":   {routeFor("u@b.example", "", RouteByOperator, "bob"), " 1"},
		"a customer gets no password":     {routeFor("u@a.example:587", "", RouteByCustomer, "bob"), " 2"},
		"a partner is recorded":           {routeFor("u@a.example", "own", RouteByPartner, "bob"), "own 3"},
		"a customer may not ask for LMTP": {routeFor("lmtp://a.example", "", RouteByCustomer, "bob"), "only the provider"},
	} {
		old := splitDomain(routeFor("u@a.example", "secret", RouteByOperator, "bob"))
		old.Route.Host = "10.0.0.1"
		d := old
		if err := d.SetAddressRoute(c.change); err != nil {
			t.Fatal(err)
		}
		err := d.CompleteRoutes(&old, RouteUnstated)
		r := d.AddressRoute("bob")
		got := fmt.Sprint(r.Route.Password, " ", int(r.SetBy))
		if err != nil && !strings.Contains(err.Error(), c.want) || err == nil && got != c.want || d.CustomerRoute || old.AddressRoutes[0].Route.Password != "secret" {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
	old := splitDomain(routeFor("a.example", "", RouteByOperator, "bob"))
	moved := Domain{Name: old.Name, Login: "other", AddressRoutes: old.AddressRoutes}
	if !moved.DropFormerAddressRoutes(&old) || moved.AddressRoutes != nil {
		t.Errorf("the new owner has the routes %v", moved.AddressRoutes)
	}
}

func TestLargeAddressRoutesMakeSmallRecordsAndBatches(t *testing.T) {
	old := splitDomain(routeFor("u@a.example", "secret", RouteByOperator, numberedAddresses(MaxRoutedAddresses-1)...))
	d := old
	if err := d.SetAddressRoute(routeFor("u@a.example", "newer", RouteByOperator, "bob")); err != nil {
		t.Fatal(err)
	}
	before, after := auditedChange(&old, &d)
	if text := auditJSON(before) + auditJSON(after); len(text) > 500 || strings.Contains(text, "secret") || strings.Contains(text, "newer") ||
		!strings.Contains(text, `"addresses":["bob"],"route":"u@a.example","unchanged_addresses":999,"route_password":"changed"`) {
		t.Errorf("audit record: %.600s", text)
	}
	items, n := make([]PutDomain, 100), 0
	for i := range items {
		items[i].Domain = d
	}
	for batch := range DomainBatches(items) {
		if n += len(batch); len(kv.Encode(batch)) > 2*maxBatchBytes {
			t.Errorf("a batch has %d bytes", len(kv.Encode(batch)))
		}
	}
	if n != len(items) {
		t.Errorf("the batches have %d of %d items", n, len(items))
	}
}

func TestAddressRoutesSurviveExportAndImport(t *testing.T) {
	d := splitDomain(routeFor("smtps://u@[2001:db8::1]:465", "", 0, "a=b", "c|d"), routeFor("b.example/verify", "", 0, "eva"))
	for _, format := range []Format{FormatCSV, FormatJSONLines} {
		var file bytes.Buffer
		w, _ := NewRecordWriter(&file, format, nil)
		if err := w.Write(Record{Account: Account{Login: "school"}, Domains: domainRecords(d)}); err != nil || w.Flush() != nil {
			t.Fatal(err)
		}
		var got Domain
		for rec, err := range ReadRecords(&file, "file", format, ExtraColumns{}) {
			if err != nil {
				t.Fatal(err)
			}
			got = rec.MergeDomain(0, nil)
		}
		if !reflect.DeepEqual(got.AddressRoutes, d.AddressRoutes) {
			t.Errorf("%s: imported %v", format, got.AddressRoutes)
		}
	}
	for file, want := range map[string]int{
		"domain,route\nschool.example,mx.example\n":                             2,
		"domain,address_routes\nschool.example,\n":                              0,
		"domain,address_routes\nschool.example,Bob@SCHOOL.example=mx.example\n": 1,
	} {
		for rec, err := range ReadDomains(strings.NewReader(file), "file", FormatCSV, ExtraColumns{}) {
			if got, mergeErr := rec.Merge(&d); err != nil || mergeErr != nil || len(got.AddressRoutes) != want {
				t.Errorf("%q: imported %v: %v, %v", file, got.AddressRoutes, err, mergeErr)
			}
		}
	}
}

func FuzzAddressRouteItem(f *testing.F) {
	f.Add("a=b@school.example=smtps://u@mx.example:465/verify")
	f.Fuzz(func(t *testing.T, item string) {
		d, again := splitDomain(), splitDomain()
		if ok, err := d.parseAddressRoute(item); !ok || err != nil {
			return
		}
		d, err := CheckDomain(d)
		if err != nil {
			return
		}
		if ok, err := again.parseAddressRoute(d.FormatAddressRoutes()[0]); !ok || err != nil || !reflect.DeepEqual(again.AddressRoutes, d.AddressRoutes) {
			t.Errorf("%v was parsed again as %v: %v", d.AddressRoutes, again.AddressRoutes, err)
		}
	})
}
