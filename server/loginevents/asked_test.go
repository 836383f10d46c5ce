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

// An access server asks one of our addresses, and throws away what comes from another.
func TestAnAccessServerIsAnsweredFromTheAddressItAsked(t *testing.T) {
	cfg := testConfig()
	cfg.Files.Dir = ""
	cfg.Radius.Listen = ":0" // all addresses, as ":1813" in deploy/bsmtpd.yaml
	cfg.Radius.Clients = []Client{{Network: "127.0.0.0/8", Secret: "s"}, {Network: "::1", Secret: "s"}}
	w := newWorld(t, cfg)
	w.server = New(cfg, host.System(), t.TempDir(), w.book, w.server.log, metric.New())
	if err := w.server.Listen(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- w.server.Run(ctx) }()
	_, port, _ := net.SplitHostPort(w.server.Addrs()[0].String())
	asked := []string{"127.0.0.1", "127.0.0.2"}
	if c, err := net.ListenPacket("udp", "[::1]:0"); err == nil { // a machine with IPv6
		c.Close()
		asked = append(asked, "::1")
	}
	for _, to := range asked {
		p := w.packet(start)
		p.Secret = []byte("s")
		rfc2866.AcctSessionID_SetString(p, to)
		one, stop := context.WithTimeout(ctx, time.Minute)
		if _, err := radius.Exchange(one, p, net.JoinHostPort(to, port)); err != nil {
			t.Errorf("asked at %s: %v", to, err)
		}
		stop()
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
