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

// staticPolicy is a policy resolver that applies one MTA-STS policy to all servers.
type staticPolicy struct{ tlspolicy.STSPolicy }

func (s staticPolicy) Resolve(_ context.Context, server tlspolicy.MXHost) (tlspolicy.HostPolicy, error) {
	return tlspolicy.FromSTS(server.Domain, server.Host, &s.STSPolicy), nil
}
func (staticPolicy) RecordSession(tlspolicy.SessionResult) {}

const outboundQueue = spool.QueueName("out/world.example")

// enqueueWithTLS queues an outbound message with the given TLS requirement.
func (f *fixture) enqueueWithTLS(tls mail.TLS, body string) {
	f.t.Helper()
	c := spool.Enqueue{Envelope: mail.Envelope{From: "jan@jansen.example"}, Size: int64(len(body)),
		Targets: []spool.Target{{Queue: outboundQueue, To: []mail.Recipient{{Address: "info@world.example"}}}}}
	if err := f.apply(nil, func(tx *spool.Txn) error {
		_, err := tx.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: c, Copies: []spool.Copy{{TLS: tls}}}, []byte(body))
		return err
	}); err != nil {
		f.t.Fatal(err)
	}
}

func TestPolicyFailureDefersAllButTLSOptionalMail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.scheduler.TLSPolicies = staticPolicy{tlspolicy.STSPolicy{Mode: tlspolicy.ModeEnforce, MX: []string{"world.example"}}}
		f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.10")}
		m := f.serve("192.0.2.10:25", &fakeMX{extensions: allExtensions})
		f.enqueueWithTLS(mail.TLSAsUsual, "a secret")
		f.advance(time.Minute)
		f.wantQueued(outboundQueue, 1)
		if q, _, _ := (spool.Reader{R: f.db}).Queue(outboundQueue); !strings.Contains(q.LastReason, "the MTA-STS policy of world.example") {
			t.Errorf("the queue says %q", q.LastReason)
		}
		f.enqueueWithTLS(mail.TLSOptional, "your TLS is broken")
		f.enqueueWithTLS(mail.TLSRequired, "a greater secret")
		f.trigger(outboundQueue, spool.CauseOperator)
		f.advance(time.Minute)
		if got := m.bodies(); got != "your TLS is broken" {
			t.Errorf("%q has left", got)
		}
		for _, left := range f.wantQueued(outboundQueue, 2) {
			if reply := left.To[0].LastReply; reply.Code != 451 || !strings.Contains(reply.Text, "does not offer STARTTLS") {
				t.Errorf("a message that waits says %v", reply)
			}
		}
	})
}

// unfetchablePolicy is an MTA-STS policy that cannot be fetched until available is set.
type unfetchablePolicy struct {
	staticPolicy
	available atomic.Bool
}

func (u *unfetchablePolicy) Resolve(ctx context.Context, server tlspolicy.MXHost) (tlspolicy.HostPolicy, error) {
	if u.available.Load() {
		return u.staticPolicy.Resolve(ctx, server)
	}
	return tlspolicy.HostPolicy{Kind: tlspolicy.KindNone, Domain: server.Domain, ServerName: server.Host, FetchFailure: &tlspolicy.Failure{Result: tlspolicy.PolicyFetchError, Text: "no answer"}}, nil
}

func TestMailThatRequiresTLSWaitsForAPolicy(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		policy := &unfetchablePolicy{staticPolicy: staticPolicy{tlspolicy.STSPolicy{Mode: tlspolicy.ModeTesting, MX: []string{"world.example"}}}}
		f.scheduler.TLSPolicies = policy
		f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.10")}
		conf, roots := selfSignedCert(t, "world.example")
		f.scheduler.Self.Roots = roots
		f.serve("192.0.2.10:25", &fakeMX{extensions: append(slices.Clone(allExtensions), "REQUIRETLS"), tls: conf})
		f.enqueueWithTLS(mail.TLSRequired, "a secret")
		f.advance(time.Minute)
		if left := f.wantQueued(outboundQueue, 1); len(f.pendingDSNs()) > 0 || !strings.Contains(left[0].To[0].LastReply.Text, "cannot fetch the domain's MTA-STS policy: no answer") {
			t.Errorf("%+v, pending DSNs %v", left, f.pendingDSNs())
		}
		policy.available.Store(true)
		f.advance(time.Hour)
		f.wantQueued(outboundQueue, 0)
		if len(f.pendingDSNs()) > 0 {
			t.Errorf("pending DSNs %v", f.pendingDSNs())
		}
	})
}

func TestRequireTLSNeedsCompliantServer(t *testing.T) {
	for _, c := range []struct {
		name, policy, certificate, want string // want is part of the bounce text, or "" if the mail is delivered
		offers                          []string
	}{
		{"all is well", "world.example", "world.example", "", append(slices.Clone(allExtensions), "REQUIRETLS")},
		{"the next step is not promised", "world.example", "world.example", "does not support REQUIRETLS", allExtensions},
		{"MX host not validated", "other.example", "world.example", "not validated by DNSSEC or an MTA-STS policy", append(slices.Clone(allExtensions), "REQUIRETLS")},
		{"the certificate is another's", "world.example", "other.example", "the certificate is valid for other.example", append(slices.Clone(allExtensions), "REQUIRETLS")},
	} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.scheduler.TLSPolicies = staticPolicy{tlspolicy.STSPolicy{Mode: tlspolicy.ModeTesting, MX: []string{c.policy}}}
			f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.10")}
			conf, roots := selfSignedCert(t, c.certificate)
			f.scheduler.Self.Roots = roots
			m := f.serve("192.0.2.10:25", &fakeMX{extensions: c.offers, tls: conf})
			f.enqueueWithTLS(mail.TLSRequired, "a secret")
			f.advance(time.Minute)
			f.wantQueued(outboundQueue, 0)
			dsns := f.pendingDSNs()
			if c.want == "" {
				if got := m.received(); len(dsns) > 0 || len(got) != 1 || !got[0].secure || !strings.HasSuffix(got[0].from, " REQUIRETLS") {
					t.Errorf("%s: arrived %+v, pending DSNs %v", c.name, got, dsns)
				}
				return
			}
			if len(m.received()) > 0 || len(dsns) != 1 {
				t.Fatalf("%s: %d messages arrived, and %d notifications are pending", c.name, len(m.received()), len(dsns))
			}
			if reply := dsns[0].To[0].Reply; reply.Status != (mail.Status{5, 7, 30}) || !strings.Contains(reply.Text, c.want) {
				t.Errorf("%s: %v, want something about %q", c.name, reply, c.want)
			}
		})
	}
}
