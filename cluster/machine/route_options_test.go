package machine

import (
	"reflect"
	"testing"

	"bsmtpd/mail"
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

func TestFormerHostsAreRefusedUntilTheUpgradeIsFinalized(t *testing.T) {
	checked := 0
	for _, spec := range commands {
		sample, n := reflect.New(spec.payloadType), 0
		fillDistinct(sample.Elem(), &n, append([]string{"nexthop.Route.FormerHosts"}, billingFields...)...)
		for i, route := range routesIn(sample) {
			checked++
			payload := sample.Elem().Interface()
			if err := CheckProposal(payload, PreviousProtocol); err != nil {
				t.Errorf("%T is refused without former hosts: %v", payload, err)
			}
			route.FormerHosts = "192.0.2.1"
			err := CheckProposal(sample.Elem().Interface(), PreviousProtocol)
			if mail.CodeOf(err) != mail.CodeUpgradeIncomplete {
				t.Errorf("%T with former hosts in route %d: %v", payload, i, err)
			}
			route.FormerHosts = ""
		}
	}
	if checked == 0 {
		t.Error("no command has a route")
	}
}
