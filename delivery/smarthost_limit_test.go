package delivery

import (
	"strings"
	"testing"
)

// Many queues share a next hop, so a limit in each of their sessions would mean nothing.
func TestOutboundRoutesRefuseAConnectionLimit(t *testing.T) {
	const want = "smarthost_rules[0].route: the option connections=N is only for routes to customers"
	for _, route := range []string{"bulk.example/connections=3", "Direct/connections=0", "direct/messages=10/connections=2"} {
		c := testConfig()
		c.SmarthostRules = []SmarthostRule{{Route: route, Domains: []string{"a.example"}}}
		if err := c.Check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", route, err)
		}
	}
}
