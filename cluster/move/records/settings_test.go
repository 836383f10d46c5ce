package records

import (
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

func TestNewerSettingsAreNotImportedInTheRollbackWindow(t *testing.T) {
	im := &importer{Txn: &Txn{Txn: &spool.Txn{Protocol: 23}}}
	route := nexthop.Route{Host: "mail.example", MaxMessages: 10}
	for _, err := range []error{
		putAccount(im, nil, &Record{Value: kv.Encode(directory.Account{Route: route})}),
		putDomain(im, nil, &Record{Value: kv.Encode(directory.Domain{Route: route})}),
	} {
		if err == nil || !strings.Contains(err.Error(), "cluster finalize") {
			t.Errorf("the import returned %v", err)
		}
	}
}

// The previous release cannot decode a newer route option, so a batch with one must not even be proposed.
func TestBatchNeedsTheProtocolOfItsRouteOptions(t *testing.T) {
	patterns := map[*record.Kind]string{}
	for _, k := range kinds() {
		patterns[k.declared] = k.pattern
	}
	account, domain := patterns[directory.AccountRecords], patterns[directory.DomainIndexRecords]
	for want, route := range map[int]nexthop.Route{
		25: {Host: "mail.example", MaxConnections: 2},
		26: {Host: "mail.example", FormerHosts: "192.0.2.1"},
	} {
		for i, rec := range []Record{
			{Kind: account, Value: kv.Encode(directory.Account{Route: route})},
			{Kind: domain, Value: kv.Encode(directory.Domain{FallbackRoute: route})},
			{Kind: domain, Value: kv.Encode(directory.Domain{AddressRoutes: []directory.AddressRoute{{Route: route}}})},
		} {
			if got := (Store{Records: []Record{rec}}).MinProtocol(); got != want {
				t.Errorf("record %d with route %s needs protocol version %d; want %d", i, route, got, want)
			}
		}
	}
}
