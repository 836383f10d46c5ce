package directory

import (
	"strings"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail/nexthop"
)

// setRoutes writes one route and quota to account jansen and to its domain.
func (fx *fixture) setRoutes(by string, setter RouteSetter, host string, quota int64) {
	fx.t.Helper()
	err := fx.update(func(tx kv.Tx) error {
		a := PutAccount{Account: Account{Login: "jansen", Route: nexthop.Route{Host: host}, Quota: quota, CustomerRoute: true}, IfVersion: AnyVersion}
		d := PutDomain{Domain{Name: "jansen.example", Login: "jansen", Route: nexthop.Route{Host: host}, CustomerRoute: true}, AnyVersion}
		if _, err := (PutAccounts{Items: []PutAccount{a}, By: by, RouteBy: setter}).Apply(tx, fx.now); err != nil {
			return err
		}
		_, err := PutDomains{Items: []PutDomain{d}, By: by, RouteBy: setter}.Apply(tx, fx.now)
		return err
	})
	if err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *fixture) wantCustomerRoute(step string, want bool) {
	fx.t.Helper()
	a, _ := fx.reader().Account("jansen")
	d, _ := fx.reader().Domain("jansen.example")
	if IsCustomerRoute(a, nil) != want || IsCustomerRoute(nil, d) != want {
		fx.t.Errorf("%s: the account's mark is %v and the domain's %v, want %v", step, a.CustomerRoute, d.CustomerRoute, want)
	}
}

func TestARouteKeepsItsSetterUntilItIsSetAgain(t *testing.T) {
	fx := newFixture(t)
	for i, step := range []struct {
		name   string
		setter RouteSetter
		host   string
		want   bool
	}{
		{"an operator's route", RouteUnstated, "a.example", false},
		{"a customer's route", RouteByCustomer, "b.example", true},
		{"an unrelated edit", RouteUnstated, "b.example", true},
		{"the operator adopts it", RouteByOperator, "b.example", false},
		{"another unrelated edit", RouteUnstated, "b.example", false},
		{"the customer sets the same route", RouteByCustomer, "b.example", true},
		{"an import changes it", RouteUnstated, "c.example", false},
		{"the customer removes it", RouteByCustomer, "", false},
	} {
		fx.setRoutes("test", step.setter, step.host, int64(i))
		fx.wantCustomerRoute(step.name, step.want)
	}
}

func TestAPartnersRouteCountsAsTheCustomers(t *testing.T) {
	fx := newFixture(t)
	fx.setRoutes("test", RouteByPartner, "b.example", 0)
	fx.wantCustomerRoute("a partner's route", true)
}

func TestTheAuditLogShowsWhoSetAnOlderRoute(t *testing.T) {
	fx := newFixture(t)
	for i, step := range []struct {
		by     string
		setter RouteSetter
		host   string
		want   int
	}{
		{"root", RouteUnstated, "a.example", 0},
		{"account/jansen", RouteUnstated, "a.example", 0}, // only the quota changes
		{"account/jansen", RouteUnstated, "b.example", 1},
		{"root", RouteUnstated, "b.example", 1},
		{"root", RouteUnstated, "c.example", 0},
		{"account/jansen", RouteUnstated, "b.example", 1},
		{"node", RouteByCustomer, "b.example", 0},
		{"root", RouteByOperator, "b.example", 0},
	} {
		fx.setRoutes(step.by, step.setter, step.host, int64(i))
		accounts, domains, err := fx.reader().UnmarkedRoutes(func(by string) bool { return strings.HasPrefix(by, "account/") })
		if err != nil || len(accounts) != step.want || len(domains) != step.want {
			t.Errorf("step %d: %d accounts and %d domains (%v), want %d of each", i, len(accounts), len(domains), err, step.want)
		}
	}
}
