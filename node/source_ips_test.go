package node

import (
	"fmt"
	"net/netip"
	"testing"
)

func TestPublicAddressesArePublishedButNeverBound(t *testing.T) {
	n, _ := startNode(t, "")
	c := n.opts.Config.Delivery
	c.PublicAddresses = []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	c.SourceAddresses = []string{"10.0.0.1", "2001:db8::1"}
	n.delivery.SetConfig(c)
	if got := fmt.Sprint(n.scheduler.sources().All()); got != "[10.0.0.1 2001:db8::1]" {
		t.Errorf("callouts bind %s", got)
	}
	if got := fmt.Sprint(n.scheduler.sourceIPs()); got != "[192.0.2.1 2001:db8::1]" {
		t.Errorf("the published source IPs are %s", got)
	}
}
