package records

import (
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

func TestNewerSettingsAreNotImportedInTheRollbackWindow(t *testing.T) {
	im := &importer{writer: writer{Txn: &Txn{Txn: &spool.Txn{Protocol: 23}}}}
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
