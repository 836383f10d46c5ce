package node

import (
	"errors"
	"net/netip"
	"testing"

	"bsmtpd/host"
)

func TestASilencedHostSendsNothing(t *testing.T) {
	h := silence(host.Host{}) // any use of the underlying host panics
	_, dialErr := h.Net.Dial(t.Context(), "tcp", netip.Addr{}, "127.0.0.1:1")
	_, packetErr := h.Net.ListenPacket("udp", "127.0.0.1:0")
	for _, err := range []error{dialErr, packetErr, h.DNSHook("true", host.DNSHookRequest{})} {
		if !errors.Is(err, errTestCopy) {
			t.Errorf("got %v", err)
		}
	}
}
