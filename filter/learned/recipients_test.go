package learned

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

func (fx *fixture) recordStatus(local string, s Status, reply string) {
	fx.t.Helper()
	fx.learn(Learn{Recipients: []RecipientUpdate{{"jansen", "jansen.example", local, Verification{s, fx.now, fx.now, reply}}}})
}

func (fx *fixture) recipient(a mail.Address) Recipient {
	fx.t.Helper()
	r, err := fx.reader().Recipient("jansen", a, fx.now)
	fx.must(err)
	return r
}

func TestUnknownRecipientExpiresAfterEightHours(t *testing.T) {
	fx := newFixture(t)
	fx.recordStatus("piet", Unknown, "550 5.1.1 no piet here")
	if r := fx.recipient(`"Piet"@jansen.example`); r.Status() != Unknown || r.Verification.ReplyText != "550 5.1.1 no piet here" || r.Verification.Since != monday {
		t.Errorf("%+v", r)
	}
	if r := fx.recipient("piet+news@jansen.example"); r.Status() != Unverified {
		t.Errorf("what a plus sign means is the customer's business: %+v", r)
	}
	fx.advance(UnknownTTL)
	if r := fx.recipient("piet@jansen.example"); r.Status() != Unverified {
		t.Errorf("%+v", r)
	}
	fx.recordStatus("piet", Known, "")
	fx.advance(KnownTTL - 1)
	if r := fx.recipient("piet@jansen.example"); r.Status() != Known {
		t.Errorf("%+v", r)
	}
}

func TestCatchAllServerIsCachedForHours(t *testing.T) {
	fx := newFixture(t)
	record := func(h Behavior) {
		fx.learn(Learn{Servers: []ServerUpdate{{"jansen", "jansen.example", ServerBehavior{h, fx.now, fx.now, ""}}}})
	}
	record(CatchAll)
	if h := fx.recipient("a@jansen.example").Domain.Server.Behavior; h != CatchAll {
		t.Error(h)
	}
	fx.advance(CatchAllTTL)
	if h := fx.recipient("a@jansen.example").Domain.Server.Behavior; h != Verifies {
		t.Error(h)
	}
	record(Unavailable)
	record(Verifies)
	if n := fx.countRecords(); n != 0 {
		t.Errorf("%d rows say that there is nothing to say", n)
	}
}

func TestCustomerResetsVerifications(t *testing.T) {
	fx := newFixture(t)
	fx.recordStatus("piet", Unknown, "")
	fx.recordStatus("klaas", Unknown, "")
	if res, err := fx.changeRecipients(ChangeRecipients{Forget: []string{"piet", "nobody"}}); err != nil || res.Forgotten != 1 {
		t.Fatal(res, err)
	}
	if p, k := fx.recipient("piet@jansen.example"), fx.recipient("klaas@jansen.example"); p.Status() != Unverified || k.Status() != Unknown {
		t.Errorf("%+v %+v", p, k)
	}
	if _, err := fx.changeRecipients(ChangeRecipients{ForgetAll: true}); err != nil {
		t.Fatal(err)
	}
	if k := fx.recipient("klaas@jansen.example"); k.Status() != Unverified {
		t.Errorf("%+v", k)
	}
	fx.advance(time.Second)
	fx.recordStatus("klaas", Unknown, "")
	if k := fx.recipient("klaas@jansen.example"); k.Status() != Unknown {
		t.Errorf("status recorded after the reset: %+v", k)
	}
}

func TestAListOutweighsTheServer(t *testing.T) {
	fx := newFixture(t)
	fx.recordStatus("piet", Unknown, "")
	var long []string
	for i := range 5000 {
		long = append(long, fmt.Sprintf("user%d", i*7%5000))
	}
	if res, err := fx.changeRecipients(ChangeRecipients{Replace: true, Add: append(long, "piet", "piet")}); err != nil || res.Listed != 5001 {
		t.Fatal(res, err)
	}
	for _, a := range []mail.Address{"piet", "user0", "user4999", "user77"} {
		if r := fx.recipient(a + "@jansen.example"); r.Status() != Known || !r.Listed {
			t.Errorf("%s: %+v", a, r)
		}
	}
	if r := fx.recipient("user@jansen.example"); r.Listed {
		t.Errorf("a part of a name is listed")
	}
	if res, err := fx.changeRecipients(ChangeRecipients{Remove: []string{"user77", "nobody"}, Add: []string{"a", "zz", "user78x", "user78"}}); err != nil || res != (ChangeResult{Added: 3, Removed: 1, Listed: 5003}) {
		t.Error(res, err)
	}
	if d := fx.recipient("x@jansen.example").Domain.List; d.Addresses != 5003 || d.By != "op" {
		t.Errorf("%+v", d)
	}
	if _, err := fx.changeRecipients(ChangeRecipients{Replace: true}); err != nil || fx.recipient("user0@jansen.example").Listed {
		t.Error("the list is not gone", err)
	}
	if s, _ := fx.reader().Sizes(); s.Listed != 0 {
		t.Errorf("%+v", s)
	}
}

// Under random additions and removals, the list behaves like a set.
func TestAListIsASet(t *testing.T) {
	tier.NoRace(t)
	fx := newFixture(t)
	rng, model := newRand(t), map[string]bool{}
	for range 300 {
		var c ChangeRecipients
		for range rng.IntN(40) {
			c.Add = append(c.Add, fmt.Sprint("name", rng.IntN(500)))
		}
		for range rng.IntN(40) {
			c.Remove = append(c.Remove, fmt.Sprint("name", rng.IntN(500)))
		}
		res, err := fx.changeRecipients(c)
		fx.must(err)
		for _, l := range c.Add {
			model[l] = true
		}
		for _, l := range c.Remove {
			delete(model, l)
		}
		if res.Listed != len(model) {
			t.Fatalf("%d are listed; there must be %d", res.Listed, len(model))
		}
	}
	for i := range 500 {
		local := fmt.Sprint("name", i)
		if listed := fx.recipient(mail.Address(local + "@jansen.example")).Listed; listed != model[local] {
			t.Errorf("%s: %v", local, listed)
		}
	}
}

func TestHarvestingIsDetected(t *testing.T) {
	fx := newFixture(t)
	net := mail.Network(netip.MustParseAddr("2001:db8:1:2:3::4"))
	isHarvesting := func(known, unknown uint32) bool {
		fx.learn(Learn{Harvest: []HarvestUpdate{{Key: net.String(), Known: known, Unknown: unknown}}})
		v, err := fx.reader().NetworkHarvest(net)
		fx.must(err)
		return v.Exceeds(fx.now, HarvestNetworkThreshold)
	}
	if isHarvesting(0, 9) {
		t.Error("held after nine")
	}
	if !isHarvesting(0, 1) {
		t.Error("not held after ten")
	}
	if isHarvesting(100, 0) {
		t.Error("a newsletter with some old addresses is held")
	}
	if !isHarvesting(0, 45) {
		t.Error("not held with more than one unknown for two known")
	}
	fx.advance(HarvestWindow + HarvestWindow/2)
	if v, _ := fx.reader().NetworkHarvest(net); !v.Exceeds(fx.now, HarvestNetworkThreshold) {
		t.Error("half of the last hour is forgotten at once")
	}
	fx.advance(HarvestWindow / 2)
	if v, _ := fx.reader().NetworkHarvest(net); v.Exceeds(fx.now, HarvestNetworkThreshold) {
		t.Error("held after two hours")
	}
}
