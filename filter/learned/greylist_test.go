package learned

import (
	"net/netip"
	"testing"
	"time"

	"bsmtpd/mail"
)

// greylist decides and records one delivery attempt, as a node would.
func (fx *fixture) greylist(login mail.Login, sender SenderKey) GreylistResult {
	fx.t.Helper()
	m, err := fx.reader().GreylistEntry(login, sender, fx.now)
	fx.must(err)
	res := Greylist(fx.now, m)
	if res.Changed {
		fx.learn(Learn{Greylist: []GreylistUpdate{{login, sender, res.Entry}}})
	}
	return res
}

func TestNewSenderPassesAfterDelayAndStaysKnown(t *testing.T) {
	fx := newFixture(t)
	net := SenderKeyOf("", netip.MustParseAddr("192.0.2.17"))
	if res := fx.greylist("jansen", net); res.Pass || res.RetryAt != fx.now.Add(GreylistDelay) {
		t.Fatalf("the first attempt: %+v", res)
	}
	fx.advance(4 * time.Minute)
	if res := fx.greylist("jansen", net); res.Pass || res.RetryAt != monday.Add(GreylistDelay) {
		t.Fatalf("too early: %+v", res)
	}
	fx.advance(time.Minute)
	if res := fx.greylist("jansen", SenderKeyOf("", netip.MustParseAddr("192.0.2.99"))); !res.Pass || res.Entry.FirstSeen != monday {
		t.Fatalf("another address in the same network, after five minutes: %+v", res)
	}
	for range 4 { // each message extends the lifetime
		fx.advance(59 * 24 * time.Hour)
		if fx.prune(1); !fx.greylist("jansen", net).Pass {
			t.Fatalf("forgotten after %v", fx.now.Sub(monday))
		}
	}
	if fx.greylist("devries", net).Pass {
		t.Error("a network is known to an account that had no mail of it")
	}
	fx.advance(GreylistTTL)
	if fx.greylist("jansen", net).Pass {
		t.Error("still known after 60 days without mail")
	}
}

func TestADomainThatPassedAnywhereIsNotDelayed(t *testing.T) {
	fx := newFixture(t)
	fx.greylist("jansen", "bank.example")
	fx.advance(6 * time.Minute)
	fx.greylist("jansen", "bank.example")
	if res := fx.greylist("devries", "bank.example"); !res.Pass || res.Entry.FirstSeen != monday {
		t.Errorf("%+v", res)
	}
}

func TestLateRetryRestartsGreylisting(t *testing.T) {
	fx := newFixture(t)
	fx.greylist("jansen", "slow.example")
	fx.advance(GreylistRetryWindow)
	if fx.greylist("jansen", "slow.example").Pass {
		t.Error("passed more than a day later")
	}
	fx.advance(24 * time.Hour)
	if !fx.greylist("jansen", "slow.example").Pass {
		t.Error("a daily report did not pass on the second day")
	}
}

// Two nodes' entries for a sender merge to the same result in either order.
func TestTheOrderOfNodesDoesNotMatter(t *testing.T) {
	a, b := GreylistEntry{FirstSeen: 100, LastSeen: 500, PassedAt: 500}, GreylistEntry{FirstSeen: 90, LastSeen: 90}
	if a.Merge(b) != b.Merge(a) || a.Merge(b) != (GreylistEntry{90, 500, 500}) {
		t.Errorf("%+v and %+v", a.Merge(b), b.Merge(a))
	}
	old := GreylistEntry{FirstSeen: 100, LastSeen: 100}
	late := GreylistEntry{FirstSeen: old.Expiry() + 1, LastSeen: old.Expiry() + 1}
	if old.Merge(late) != late || late.Merge(old) != late {
		t.Errorf("%+v and %+v", old.Merge(late), late.Merge(old))
	}
}
