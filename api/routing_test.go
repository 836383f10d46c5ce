package api

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

// Clients that predate these settings must not clear them.
func TestPutKeepsRoutingSettingsThatItOmits(t *testing.T) {
	fx := newHealthyFixture(t)
	const account, domain = "/api/v1/accounts/jansen", "/api/v1/domains/jansen.example"
	for _, step := range []struct {
		method, path, body string
		status             int
		want               string // in the record afterward; empty if it has none of the settings
	}{
		{"PATCH", account, `{"fallback_route":"B.example","add_relay_networks":["10.0.0.0/8"]}`, 200, `"fallback_route":"b.example","relay_networks":["10.0.0.0/8"]`},
		{"PUT", account, `{"login":"jansen"}`, 200, `"fallback_route":"b.example","relay_networks":["10.0.0.0/8"]`},
		{"PATCH", account, `{"add_relay_networks":["::/0"]}`, 422, `["10.0.0.0/8"]`},
		{"PATCH", account, `{"remove_relay_networks":["10.1.0.0/16"]}`, 422, `["10.0.0.0/8"]`},
		{"PUT", account, `{"login":"jansen","fallback_route":"","relay_networks":[]}`, 200, ""},
		{"PATCH", domain, `{"subdomains":true,"fallback_route":"c.example"}`, 200, `"subdomains":true,"fallback_route":"c.example"`},
		{"PUT", domain, `{"domain":"jansen.example","account":"jansen"}`, 200, `"subdomains":true,"fallback_route":"c.example"`},
		{"PUT", domain, `{"domain":"jansen.example","account":"jansen","subdomains":false,"fallback_route":""}`, 200, ""},
	} {
		status, reply := fx.rawAdmin(step.method, step.path, step.body)
		_, record := fx.rawAdmin("GET", step.path, "")
		isSet := strings.Contains(record, "fallback_route") || strings.Contains(record, "relay_networks") || strings.Contains(record, "subdomains")
		if status != step.status || !strings.Contains(record, step.want) || isSet != (step.want != "") {
			t.Fatalf("%s: %d %s, and then the record is %s", step.body, status, reply, record)
		}
	}
}

func TestPutKeepsRADIUSNamesBackupMXAndPasswords(t *testing.T) {
	fx := newHealthyFixture(t)
	const account, domain = "/api/v1/accounts/jansen", "/api/v1/domains/jansen.example"
	for _, step := range []struct{ method, path, body, reply, record string }{
		{"PATCH", account, `{"route":"me@a.example","add_radius_names":["A b","c"]}`, "no password, so its mail waits", `"radius_names":["a b","c"]`},
		{"PATCH", account, `{"route_password":"secret","fallback_route":"me@b.example","fallback_route_password":"secret"}`, "", `"route":"me@a.example"`},
		{"PUT", account, `{"login":"jansen","route":"me@a.example:587"}`, "", `"radius_names":["a b","c"]`},
		{"PATCH", account, `{"remove_radius_names":["A B"]}`, "", `"radius_names":["c"]`},
		{"PATCH", account, `{"remove_radius_names":["d"]}`, "not a RADIUS name", ""},
		{"PATCH", account, `{"route":"smtps://me:secret@a.example"}`, "cannot contain a password", ""},
		{"PATCH", account, `{"route":"a.example","route_password":"secret"}`, "no user name", ""},
		{"PATCH", account, `{"route_password":"secret","unknown":1}`, "unexpected property", ""},
		{"PATCH", account, `{"fallback_route":"me@c.example"}`, "fallback route of account jansen has a user name but no password", ""},
		{"PATCH", domain, `{"backup_mx":true,"route":"me@d.example","route_password":"secret"}`, "", `"backup_mx":true`},
		{"PUT", domain, `{"domain":"jansen.example","account":"jansen","route":"me@d.example"}`, "", `"backup_mx":true`},
		{"PUT", domain, `{"domain":"jansen.example","account":"jansen","route":"me@e.example"}`, "no password", ""},
		{"GET", domain + "/check", "", "has a user name but no password", ""},
		{"PATCH", domain, `{"route":"e.example/verify","fallback_route":"f.example/none"}`, "is used as f.example:25/verify", ""},
		{"PATCH", domain, `{"fallback_route":"f.example/verify"}`, "", ""},
		{"PATCH", account, `{"fallback_route":"c.example"}`, "or the fallback route needs /pin", ""},
		{"GET", "/api/v1/find?q=C", "", "has the RADIUS name C", ""},
		{"PUT", "/api/v1/domains/b.example", `{"domain":"b.example","account":"jansen","kind":"catch-all","backup_mx":true}`, "backup MX has no effect", ""},
		{"PATCH", domain, `{"route":"me@e.example","fallback_route":""}`, "no password", ""},
		{"GET", "/api/v1/audit", "", `route_password\":\"set`, ""},
		{"GET", "/api/v1/export/accounts", "", "jansen.example+backup-mx=me@e.example", ""},
	} {
		status, reply := fx.rawAdmin(step.method, step.path, step.body)
		_, record := fx.rawAdmin("GET", step.path, "")
		unexpected := step.reply == "" && (status != 200 || strings.Contains(reply, "warning"))
		if unexpected || !strings.Contains(reply, step.reply) || !strings.Contains(record, step.record) || strings.Contains(reply+record, "secret") {
			t.Fatalf("%s %s: %d %s, and then the record is %s", step.path, step.body, status, reply, record)
		}
	}
}

func TestAnImportSetsPasswordsWithoutShowingThem(t *testing.T) {
	fx := newFixture(t)
	accounts, domains := (*client.Client).UpdateAccounts, (*client.Client).UpdateDomains
	fx.checkImport(accounts, "login,route,domains\njansen,me@a.example,b.example=me@c.example\n", false, "1 1 0 0", "account jansen has a user name but no password", "domain b.example has a user name but no password")
	fx.checkImport(accounts, "login,route_password\njansen,secret\n", true, "1 0 0 0", "account/jansen [{route_password  set}]")
	fx.checkImport(accounts, "login,route_password\njansen,secret\n", false, "1 0 0 0")
	fx.checkImport(accounts, "login,route,route_password\njansen,me@a.example,\n", false, "1 0 1 0")
	fx.checkImport(domains, "domain,route_password,backup_mx\nb.example,secret,yes\n", false, "1 0 0 0")
	fx.checkImport(domains, "domain,route\nb.example,me@c.example\n", false, "1 0 1 0")
	fx.checkImport(accounts, "login,radius_names\njansen,line1\npiet,LINE1\n", false, "2 0 0 2", "RADIUS name line1", "RADIUS name line1")
}

func TestACustomerCannotUseTheOperatorsRouteOptions(t *testing.T) {
	fx := newRouteFixture(t)
	if status, reply := fx.rawAdmin("PATCH", "/api/v1/accounts/jansen", `{"route":"me@mail.jansen.example/cert=gateway","route_password":"secret"}`); status != 200 {
		t.Fatal(reply)
	}
	for _, route := range []string{"me@mail.jansen.example/cert=gateway", "198.51.100.7/cert=gateway", "lmtp://mail.jansen.example:25"} {
		for _, path := range []string{"/api/v1/accounts/jansen/route", "/api/v1/domains/jansen.example/route"} {
			status, reply := fx.rawRequest(fx.tcp.URL, "PUT", path, `{"dry_run":true,"route":"`+route+`"}`, "Authorization", "Bearer his", "Content-Type", "application/json")
			if status != 403 || !strings.Contains(reply, "only the provider") || len(fx.net.dialled) > 0 {
				t.Errorf("%s %s: %d %s; connections: %v", path, route, status, reply, fx.net.dialled)
			}
		}
	}
}

// Guarantee B35.
func TestABackupMXDomainMayPreferItsOwnServer(t *testing.T) {
	fx := newHealthyFixture(t)
	primary, ours := &net.MX{Host: "mail.jansen.example.", Pref: 10}, &net.MX{Host: "mx1.provider.example.", Pref: 50}
	for _, c := range []struct {
		backup  bool
		records []*net.MX
		verdict wire.Verdict
		want    string // in the check or the explanation for the customer
	}{
		{false, []*net.MX{primary, ours}, wire.Bad, "--backup-mx"},
		{true, []*net.MX{primary, ours}, wire.OK, "Our servers are the backup MX"},
		{true, []*net.MX{primary}, wire.Bad, `"wanted":["10 mail.jansen.example","20 mx1.provider.example"`},
		{true, []*net.MX{primary}, wire.Bad, "keep the record for your own server"},
	} {
		fx.net.mx["jansen.example"] = c.records
		_, err := fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{BackupMX: &c.backup})
		noError(t, err)
		check, err := fx.admin.CheckDomain(fx.ctx(), "jansen.example")
		_, explanation := fx.rawAdmin("GET", "/api/v1/accounts/jansen/explain?locale=en", "")
		if err != nil || check.Verdict != c.verdict || !strings.Contains(explanation, c.want) {
			t.Errorf("%+v: %+v, %v\n%s", c, check, err, explanation)
		}
	}
	fx.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	if _, advice := fx.rawAdmin("GET", "/api/v1/accounts/jansen/advice", ""); !strings.Contains(advice, "IN MX 110 mx1") || strings.Contains(advice, "Remove all other MX") || strings.Contains(advice, "Restrict port 25") {
		t.Error(advice)
	}
}
