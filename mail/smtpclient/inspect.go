package smtpclient

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/mail/tlspolicy"
)

// Sight is one server of a domain in the world, as mail would meet it now.
type Sight struct {
	Host   string
	Remote netip.AddrPort // invalid: nobody answered

	Policy string   // by which it is judged: tlsa, sts or no-policy-found; "smarthost": by none
	Owner  string   // whose that is
	Text   []string // as it is published
	Must   bool     // mail waits rather than break it

	TLS    string // version and cipher suite, or "none" and why
	Names  []string
	Issuer string // of its certificate
	Until  time.Time

	Problem string // why it gets no mail; "": it does
	Remark  string // what is wrong although it does
}

// maxInspected is how many servers of a domain are looked at.
const maxInspected = 10

// Inspect connects to each server of a domain as mail would, and leaves.
func (c *Client) Inspect(ctx context.Context, t Target) []Sight {
	out := make([]Sight, min(len(t.Hosts), maxInspected))
	var wg sync.WaitGroup
	for i := range out {
		one := t
		one.Hosts, one.Passed = t.Hosts[i:i+1], nil
		wg.Go(func() { out[i] = c.inspect(ctx, one) })
	}
	wg.Wait()
	return out
}

func (c *Client) inspect(ctx context.Context, t Target) Sight {
	ask := witness{Guide: c.Guide}
	own := *c
	if c.Guide != nil {
		own.Guide = &ask
	}
	s := Sight{Host: t.Hosts[0]}
	conn, ref := own.Connect(ctx, t)
	if w := ask.way; w != nil {
		s.Policy, s.Owner, s.Text, s.Must = string(w.Kind), w.Domain, w.Text, w.Strict()
		if w.Missing != nil {
			s.Remark = "cannot fetch the domain's MTA-STS policy: " + w.Missing.Text
		}
	}
	if f := ask.seen.Fault; f != nil {
		s.Remark = f.Text
	}
	if ref != nil {
		s.Problem, s.Remark = ref.Error(), ""
		s.Remote, _ = netip.ParseAddrPort(ref.Remote)
		return s
	}
	defer conn.Close()
	s.Remote, s.TLS = conn.Remote, conn.TLS
	if len(conn.Certificates) > 0 {
		leaf := conn.Certificates[0]
		s.Names, s.Issuer, s.Until = leaf.DNSNames, Printable(leaf.Issuer.String(), 200), leaf.NotAfter
	}
	conn.W.WriteString("QUIT\r\n")
	conn.W.Flush()
	return s
}

// witness keeps what a guide says of one server, and tells it nothing: nobody has mail there.
type witness struct {
	Guide
	way  *tlspolicy.Way
	seen tlspolicy.Seen
}

func (w *witness) Way(ctx context.Context, s tlspolicy.Server) (tlspolicy.Way, error) {
	way, err := w.Guide.Way(ctx, s)
	way.Clear = "" // it may work again
	if err == nil {
		w.way = &way
	}
	return way, err
}

func (w *witness) Saw(s tlspolicy.Seen) { w.seen = s }
