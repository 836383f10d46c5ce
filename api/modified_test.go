package api

import (
	"testing"

	"bsmtpd/api/wire"
)

func TestOnlyTheFirstOfTwoEqualDomainRequestsIsModified(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	routes := []wire.AddressRoute{{Addresses: []string{"boss"}, Route: "mx.example"}}
	for name, request := range map[string]func() (wire.Put, error){
		"address route": func() (wire.Put, error) {
			return fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{SetAddressRoutes: routes})
		},
		"lifetime": func() (wire.Put, error) {
			return fx.admin.PutDomain(fx.ctx(), wire.Domain{Name: "jansen.example", Login: "jansen", MaxAge: "5d"})
		},
	} {
		for _, want := range []bool{true, false} {
			if result, err := request(); err != nil || result.Modified != want {
				t.Errorf("%s: got %+v, %v; want modified to be %v", name, result, err, want)
			}
		}
	}
}
