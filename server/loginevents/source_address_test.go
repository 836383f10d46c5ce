package loginevents

import (
	"context"
	"net"
	"testing"
	"time"

	"layeh.com/radius"
	"layeh.com/radius/rfc2866"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
)

// A NAS discards responses that do not come from the address to which it sent the request.
func TestAnAccessServerIsAnsweredFromTheAddressItAsked(t *testing.T) {
	cfg := testConfig()
	cfg.Files.Dir = ""
	cfg.Radius.Listen = ":0" // all addresses, like ":1813" in deploy/bsmtpd.yaml
	cfg.Radius.Clients = []Client{{Network: "127.0.0.0/8", Secret: "s"}, {Network: "::1", Secret: "s"}}
	f := newFixture(t, cfg)
	f.server = New(cfg, host.System(), t.TempDir(), f.recorder, f.server.log, metric.New())
	if err := f.server.Listen(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- f.server.Run(ctx) }()
	_, port, _ := net.SplitHostPort(f.server.Addrs()[0].String())
	addrs := []string{"127.0.0.1", "127.0.0.2"}
	if c, err := net.ListenPacket("udp", "[::1]:0"); err == nil { // the host supports IPv6
		c.Close()
		addrs = append(addrs, "::1")
	}
	for _, to := range addrs {
		p := f.packet(start)
		p.Secret = []byte("s")
		rfc2866.AcctSessionID_SetString(p, to)
		reqCtx, stop := context.WithTimeout(ctx, time.Minute)
		if _, err := radius.Exchange(reqCtx, p, net.JoinHostPort(to, port)); err != nil {
			t.Errorf("asked at %s: %v", to, err)
		}
		stop()
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
