package records

import (
	"slices"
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
	store := func(pattern string, value any) error {
		im.progress = &progress{LastKind: 1}
		im.table = slices.DeleteFunc(kinds(), func(k kind) bool { return k.byAddress })
		return im.store(&Record{Kind: pattern, Name: []byte("name"), Value: kv.Encode(value)})
	}
	for _, err := range []error{
		putAccount(im, nil, &Record{Value: kv.Encode(directory.Account{Route: route})}),
		putDomain(im, nil, &Record{Value: kv.Encode(directory.Domain{Route: route})}),
		store("Rf/*\x00", relay.Forward{Group: true}),
		store("f/*/", policy.Settings{policy.KeyRecipients: policy.WhenReachable}),
	} {
		if err == nil || !strings.Contains(err.Error(), "cluster finalize") {
			t.Errorf("the import returned %v", err)
		}
	}
}
