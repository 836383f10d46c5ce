package records

import (
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

func TestNewerSettingsAreNotImportedInTheRollbackWindow(t *testing.T) {
	im := &importer{Txn: &Txn{Txn: &spool.Txn{Protocol: 23}}}
	route := nexthop.Route{Host: "mail.example", MaxMessages: 10}
	for kind, value := range map[string]any{
		"Rf/*\x00": relay.Forward{Group: true},
		"f/*/":     policy.Settings{policy.KeyRecipients: policy.WhenReachable},
	} {
		if got := (Store{Records: []Record{{Kind: kind, Value: kv.Encode(value)}}}).MinProtocol(); got != 24 {
			t.Errorf("%+v needs protocol version %d", value, got)
		}
	}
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
		24: {Host: "mail.example", MaxMessages: 10},
		25: {Host: "mail.example", MaxConnections: 2},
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
