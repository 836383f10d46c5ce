package api

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail/smtpclient"
)

func TestACustomersRouteStaysRestrictedUntilAnOperatorSetsIt(t *testing.T) {
	fx := newRouteFixture(t)
	route := "mail.jansen.example"
	for _, path := range []string{"/accounts/jansen/route", "/domains/jansen.example/route"} {
		if code, text := fx.rawRequest(fx.tcp.URL, "PUT", wire.Prefix+path, `{"route":"`+route+`"}`, "Authorization", "Bearer his"); !strings.Contains(text, `"taken":true`) {
			t.Fatal(path, code, text)
		}
	}
	fx.net.addrs[route] = []netip.Addr{netip.MustParseAddr("203.0.113.1")} // this node's source address
	check := func(when string, restricted bool) {
		t.Helper()
		a, _ := fx.Directory().Account("jansen")
		own, _ := fx.Directory().Domain("jansen.example")
		for _, d := range []*directory.Domain{nil, own} {
			if p := fx.server.resources.explain.ProbeRoute(t.Context(), a, d); errors.Is(p.Err, smtpclient.ErrInternalRoute) != restricted {
				t.Errorf("%s: the probe of domain %v gives %v", when, d, p.Err)
			}
		}
	}
	check("set by the customer", true)
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Quota: new(int64(1 << 20))}))
	fx.must(fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{Kind: new("push")}))
	check("after an operator's unrelated edits", true)
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Route: &route}))
	fx.must(fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{Route: &route}))
	check("set by the operator", false)
}
