package staff

import (
	"testing"

	"bsmtpd/api/wire"
)

func TestAuditLogShowsChangedFields(t *testing.T) {
	c := newAuditRow(wire.AuditRecord{Object: "account/jansen", Action: "account set", Before: `{"login":"jansen","quota":20971520,"version":1,"addresses":["192.0.2.1"]}`, After: `{"login":"jansen","quota":1073741824,"version":2,"addresses":["192.0.2.1"],"filtered":true}`})
	if got := c.Short(); got != "filtered none → yes; quota 20MiB → 1GiB" || c.Link != "/customers/jansen" {
		t.Errorf("%q %q", got, c.Link)
	}
	if c = newAuditRow(wire.AuditRecord{Action: "release", After: "000000010O000"}); c.Short() != "release: 000000010O000" {
		t.Errorf("%q", c.Short())
	}
	if c = newAuditRow(wire.AuditRecord{Before: "acme", After: "netwerkhulp"}); c.Short() != "acme → netwerkhulp" {
		t.Errorf("%q", c.Short())
	}
}
