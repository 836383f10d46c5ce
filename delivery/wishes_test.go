package delivery

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/tlspolicy"
	"bsmtpd/spool"
)

// strict is the policy of a domain, for all its servers.
type strict struct{ tlspolicy.STSPolicy }

func (s strict) Resolve(_ context.Context, at tlspolicy.Server) (tlspolicy.HostPolicy, error) {
	return tlspolicy.FromSTS(at.Domain, at.Host, &s.STSPolicy), nil
}
func (strict) RecordSession(tlspolicy.SessionResult) {}

const outWorld = spool.QueueName("out/world.example")

// toWorld is a message of a sender with wishes for its way.
func (w *world) toWorld(tls mail.TLS, body string) {
	w.t.Helper()
	c := spool.Enqueue{Envelope: mail.Envelope{From: "jan@jansen.example"}, Size: int64(len(body)),
		Targets: []spool.Target{{Queue: outWorld, To: []mail.Recipient{{Address: "info@world.example"}}}}}
	if err := w.move(nil, func(m *spool.Txn) error {
		_, err := m.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: c, Copies: []spool.Copy{{TLS: tls}}}, []byte(body))
		return err
	}); err != nil {
		w.t.Fatal(err)
	}
}

func TestWhatIsWrongWithTLSKeepsMailBackButForWhoWantsItSent(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.pusher.Guide = strict{tlspolicy.STSPolicy{Mode: tlspolicy.ModeEnforce, MX: []string{"world.example"}}}
		w.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.10")}
		m := w.serve("192.0.2.10:25", &mx{offers: allOffers})
		w.toWorld(mail.TLSAsUsual, "a secret")
		w.pass(time.Minute)
		w.left(outWorld, 1)
		if q, _, _ := (spool.Reader{R: w.db}).Queue(outWorld); !strings.Contains(q.LastReason, "the MTA-STS policy of world.example") {
			t.Errorf("the queue says %q", q.LastReason)
		}
		w.toWorld(mail.TLSOptional, "your TLS is broken")
		w.toWorld(mail.TLSRequired, "a greater secret")
		w.trigger(outWorld, spool.CauseOperator)
		w.pass(time.Minute)
		if got := m.bodies(); got != "your TLS is broken" {
			t.Errorf("%q has left", got)
		}
		for _, left := range w.left(outWorld, 2) {
			if said := left.To[0].LastReply; said.Code != 451 || !strings.Contains(said.Text, "does not offer STARTTLS") {
				t.Errorf("a message that waits says %v", said)
			}
		}
	})
}

// unread is a policy that a domain has, on a web server that does not answer before it is mended.
type unread struct {
	strict
	mended atomic.Bool
}

func (u *unread) Resolve(ctx context.Context, at tlspolicy.Server) (tlspolicy.HostPolicy, error) {
	if u.mended.Load() {
		return u.strict.Resolve(ctx, at)
	}
	return tlspolicy.HostPolicy{Kind: tlspolicy.KindNone, Domain: at.Domain, ServerName: at.Host, FetchFailure: &tlspolicy.Failure{Result: tlspolicy.PolicyFetchError, Text: "no answer"}}, nil
}

func TestMailThatRequiresTLSWaitsForAPolicy(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		policy := &unread{strict: strict{tlspolicy.STSPolicy{Mode: tlspolicy.ModeTesting, MX: []string{"world.example"}}}}
		w.pusher.Guide = policy
		w.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.10")}
		conf, roots := certificate(t, "world.example")
		w.pusher.Self.Roots = roots
		w.serve("192.0.2.10:25", &mx{offers: append(slices.Clone(allOffers), "REQUIRETLS"), tls: conf})
		w.toWorld(mail.TLSRequired, "a secret")
		w.pass(time.Minute)
		if left := w.left(outWorld, 1); len(w.owed()) > 0 || !strings.Contains(left[0].To[0].LastReply.Text, "cannot fetch the domain's MTA-STS policy: no answer") {
			t.Errorf("%+v, owed %v", left, w.owed())
		}
		policy.mended.Store(true)
		w.pass(time.Hour)
		w.left(outWorld, 0)
		if len(w.owed()) > 0 {
			t.Errorf("owed %v", w.owed())
		}
	})
}

func TestMailThatRequiresTLSGoesWhereItIsKept(t *testing.T) {
	for _, c := range []struct {
		what, policy, certificate, want string // want: "", or what its sender hears
		offers                          []string
	}{
		{"all is well", "world.example", "world.example", "", append(slices.Clone(allOffers), "REQUIRETLS")},
		{"the next step is not promised", "world.example", "world.example", "does not support REQUIRETLS", allOffers},
		{"nobody knows whose server it is", "other.example", "world.example", "not validated by DNSSEC or an MTA-STS policy", append(slices.Clone(allOffers), "REQUIRETLS")},
		{"the certificate is another's", "world.example", "other.example", "the certificate is valid for other.example", append(slices.Clone(allOffers), "REQUIRETLS")},
	} {
		story(t, func(t *testing.T, w *world) {
			w.pusher.Guide = strict{tlspolicy.STSPolicy{Mode: tlspolicy.ModeTesting, MX: []string{c.policy}}}
			w.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.10")}
			conf, roots := certificate(t, c.certificate)
			w.pusher.Self.Roots = roots
			m := w.serve("192.0.2.10:25", &mx{offers: c.offers, tls: conf})
			w.toWorld(mail.TLSRequired, "a secret")
			w.pass(time.Minute)
			w.left(outWorld, 0)
			owed := w.owed()
			if c.want == "" {
				if got := m.got(); len(owed) > 0 || len(got) != 1 || !got[0].secure || !strings.HasSuffix(got[0].from, " REQUIRETLS") {
					t.Errorf("%s: arrived %+v, owed %v", c.what, got, owed)
				}
				return
			}
			if len(m.got()) > 0 || len(owed) != 1 {
				t.Fatalf("%s: %d messages arrived, and %d notifications are owed", c.what, len(m.got()), len(owed))
			}
			if said := owed[0].To[0].Reply; said.Status != (mail.Status{5, 7, 30}) || !strings.Contains(said.Text, c.want) {
				t.Errorf("%s: %v, want something about %q", c.what, said, c.want)
			}
		})
	}
}
