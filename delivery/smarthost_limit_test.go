package delivery

import (
	"strings"
	"testing"
)

func TestOnlySmarthostsHaveAConnectionLimit(t *testing.T) {
	c := testConfig()
	c.Smarthost = "relay.example/connections=2"
	c.SmarthostRules = []SmarthostRule{{Route: "bulk.example/connections=3", Domains: []string{"a.example"}}}
	rules, err := c.smarthosts()
	if err != nil {
		t.Fatal(err)
	}
	if rules[0].Route.MaxConnections != 3 || rules[1].Route.MaxConnections != 2 {
		t.Errorf("got %+v", rules)
	}
	const want = "smarthost_rules[0].route: the option connections=N needs a smarthost"
	for _, route := range []string{"direct/connections=2", "Direct/connections=0", "direct/messages=10/connections=2"} {
		c.SmarthostRules[0].Route = route
		if err := c.Check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", route, err)
		}
	}
}
