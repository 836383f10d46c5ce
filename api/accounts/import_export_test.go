package accounts

import (
	"encoding/json"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail/nexthop"
)

func TestFilteringIsTheLastColumnOfAccounts(t *testing.T) {
	if got := strings.Join(filterColumns().Names, ","); !strings.Contains(got, ",greylist,dos-programs,") || !strings.Contains(got, ",release,filtering") {
		t.Error(got)
	}
}

// "bsmtpd domain export" takes its cells from the API's response.
func TestTheAPIReturnsEveryDomainColumn(t *testing.T) {
	route := nexthop.Route{Host: "mx.example"}
	d := domainToWire(&directory.Domain{Route: route, Kind: directory.KindMailbox, Addresses: []string{"a"}, FallbackRoute: route,
		Subdomains: true, BackupMX: true, AddressRoutes: make([]directory.AddressRoute, 1)})
	d.DelayAfter = "4h"
	d.MaxAge = "5d"
	text, _ := json.Marshal(d)
	names, _ := directory.DomainColumns()
	for _, name := range names {
		if !strings.Contains(string(text), `"`+name+`":`) {
			t.Errorf("%s is missing from %s", name, text)
		}
	}
}
