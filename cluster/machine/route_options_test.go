package machine

import (
	"reflect"
	"strings"
	"testing"

	"bsmtpd/mail/nexthop"
)

// routesIn returns the routes that v contains.
func routesIn(v reflect.Value) (routes []*nexthop.Route) {
	switch {
	case !v.IsValid() || !v.CanInterface():
	case v.Type() == reflect.TypeFor[nexthop.Route]():
		routes = append(routes, v.Addr().Interface().(*nexthop.Route))
	case v.Kind() == reflect.Pointer:
		routes = routesIn(v.Elem())
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			routes = append(routes, routesIn(v.Index(i))...)
		}
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			routes = append(routes, routesIn(field)...)
		}
	}
	return routes
}

func TestConnectionLimitIsRefusedBesideAnOlderMember(t *testing.T) {
	const releasedProtocol = 24
	checked := 0
	for _, spec := range commands {
		sample, n := reflect.New(spec.payloadType), 0
		fillDistinct(sample.Elem(), &n, "nexthop.Route.MaxConnections", "relay.Forward.Bindings", "mail.Recipient.Forwarding",
			"directory.Account.WhenFull", "directory.Account.OutageNotice", "nexthop.Route.FormerHosts")
		for i, route := range routesIn(sample) {
			checked++
			payload := sample.Elem().Interface()
			if err := CheckProposal(payload, releasedProtocol, "a"); err != nil {
				t.Errorf("%T is refused without a connection limit: %v", payload, err)
			}
			route.MaxConnections = 2
			err := CheckProposal(sample.Elem().Interface(), releasedProtocol, "a")
			if err == nil || !strings.Contains(err.Error(), "node a runs an older build") {
				t.Errorf("%T with a limit in route %d: %v", payload, i, err)
			}
			route.MaxConnections = 0
		}
	}
	if checked == 0 {
		t.Error("no command has a route")
	}
}
