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

func TestACustomersRouteStaysFencedUntilAnOperatorSetsIt(t *testing.T) {
	w := officeTown(t)
	route := "mail.jansen.example"
	for _, path := range []string{"/accounts/jansen/route", "/domains/jansen.example/route"} {
		if code, text := w.raw(w.tcp.URL, "PUT", wire.Prefix+path, `{"route":"`+route+`"}`, "Authorization", "Bearer his"); !strings.Contains(text, `"taken":true`) {
			t.Fatal(path, code, text)
		}
	}
	w.out.addrs[route] = []netip.Addr{netip.MustParseAddr("203.0.113.1")} // this node's source address
	check := func(when string, fenced bool) {
		t.Helper()
		a, _ := w.Directory().Account("jansen")
		own, _ := w.Directory().Domain("jansen.example")
		for _, d := range []*directory.Domain{nil, own} {
			if p := w.server.resources.explain.ProbeRoute(t.Context(), a, d); errors.Is(p.Err, smtpclient.ErrInternalRoute) != fenced {
				t.Errorf("%s: the probe of domain %v gives %v", when, d, p.Err)
			}
		}
	}
	check("set by the customer", true)
	w.must(w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Quota: new(int64(1 << 20))}))
	w.must(w.admin.SetDomain(w.ctx(), "jansen.example", wire.DomainPatch{Kind: new("push")}))
	check("after an operator's unrelated edits", true)
	w.must(w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Route: &route}))
	w.must(w.admin.SetDomain(w.ctx(), "jansen.example", wire.DomainPatch{Route: &route}))
	check("set by the operator", false)
}
