package api

import (
	"strings"
	"testing"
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
