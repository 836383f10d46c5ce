package api

import (
	"context"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// stall sells one thing in a town, as long as somebody has less.
type stall struct{ w *town }

var _ accounts.Shop = stall{}

func (stall) Offers() []wire.Offer {
	return []wire.Offer{{Name: "More room", Price: "2.50", PriceNL: "2,50", Quota: 1 << 30, Plan: "paid"}}
}

func (s stall) Order(ctx context.Context, put directory.PutAccounts, offer, price string) error {
	s.w.links = append(s.w.links, offer+" "+price)
	puts, err := s.w.PutAccounts(ctx, put)
	if err == nil {
		err = puts[0].Err()
	}
	return err
}

// A customer orders at the price that he has seen, and nothing else changes.
func TestACustomerOrdersAtThePriceThatHeHasSeen(t *testing.T) {
	w := newTown(t)
	w.account("jansen", "192.0.2.10")
	run(t, w.admin.SetContact(w.ctx(), "jansen", wire.PutContact{Contact: ptr(mail.Address("kees@jansen.example")), Locale: ptr("nl")}))
	wantKind(t, w.admin.Order(w.ctx(), "jansen", wire.PutOrder{Name: "More room", Price: "1.00"}), mail.Conflict, "2.50; the order was not placed")
	wantKind(t, w.admin.Order(w.ctx(), "jansen", wire.PutOrder{Name: "Gold", Price: "1.00"}), mail.NotFound, "not offered")
	run(t, w.admin.Order(w.ctx(), "jansen", wire.PutOrder{Name: "More room", Price: "2,50"}))
	a, err := w.admin.Account(w.ctx(), "jansen")
	if err != nil || a.Quota != 1<<30 || a.Plan != "paid" || a.Filtered || a.Contact != "kees@jansen.example" || a.Locale != "nl" || len(a.Addresses) != 1 {
		t.Errorf("%+v %v", a, err)
	}
	offers, err := w.admin.Offers(w.ctx(), "jansen")
	if err != nil || len(offers) != 1 || !offers[0].Has {
		t.Errorf("%+v %v", offers, err)
	}
	run(t, w.admin.Order(w.ctx(), "jansen", wire.PutOrder{Name: "More room", Price: "2.50"})) // pressed twice
	if got := strings.Join(w.links, "; "); got != "More room 2,50" {
		t.Error("sold:", got)
	}
}

// busyStall needs a while to sell something.
type busyStall struct {
	stall
	takes time.Duration
}

func (s busyStall) Order(ctx context.Context, put directory.PutAccounts, offer, price string) error {
	if err := host.Sleep(ctx, s.takes); err != nil {
		return err
	}
	return s.stall.Order(ctx, put, offer, price)
}

// How long a caller may take to send a call says nothing of how long it may be at work.
func TestACallThatTakesLongIsNotCutOff(t *testing.T) {
	t.Parallel()
	w := newTown(t)
	w.account("jansen")
	c := testConfig()
	c.ReadTimeout = 100 * time.Millisecond
	w.server.cfg.Store(&c)
	w.setDeps(func(d *Deps) { d.Shop = busyStall{stall{w}, 5500 * time.Millisecond} }) // huma gives a body five seconds
	if err := w.admin.Order(w.ctx(), "jansen", wire.PutOrder{Name: "More room", Price: "2.50"}); err != nil {
		t.Error(err)
	}
	w.setDeps(func(d *Deps) { d.Replica = slowly{&follower{}} })
	if _, err := w.admin.Account(w.ctx(), "jansen"); err != nil {
		t.Error(err)
	}
}

// slowly hears of the other nodes after a while.
type slowly struct{ *follower }

func (slowly) CatchUp(ctx context.Context) error { return host.Sleep(ctx, time.Second) }
