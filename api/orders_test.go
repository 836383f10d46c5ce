package api

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// fakeOrders is an OrderService with a single offer, a quota upgrade.
type fakeOrders struct{ fx *fixture }

var _ accounts.OrderService = fakeOrders{}

func (fakeOrders) Offers() []wire.Offer {
	return []wire.Offer{{Name: "More room", Price: "2.50", PriceNL: "2,50", Quota: 1 << 30, Plan: "paid"}}
}

func (s fakeOrders) Order(ctx context.Context, put directory.PutAccounts, offer, price string) error {
	s.fx.links = append(s.fx.links, offer+" "+price)
	puts, err := s.fx.PutAccounts(ctx, put)
	if err == nil {
		err = puts[0].Err()
	}
	return err
}

// An order succeeds only at the price that the customer saw, and changes no other settings.
func TestACustomerOrdersAtTheDisplayedPrice(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	noError(t, fx.admin.SetContact(fx.ctx(), "jansen", wire.PutContact{Contact: new(mail.Address("kees@jansen.example")), Locale: new("nl")}))
	wantKind(t, fx.admin.Order(fx.ctx(), "jansen", wire.PutOrder{Name: "More room", Price: "1.00"}), mail.Conflict, "2.50; the order was not placed")
	wantKind(t, fx.admin.Order(fx.ctx(), "jansen", wire.PutOrder{Name: "Gold", Price: "1.00"}), mail.NotFound, "not offered")
	noError(t, fx.admin.Order(fx.ctx(), "jansen", wire.PutOrder{Name: "More room", Price: "2,50"}))
	a, err := fx.admin.Account(fx.ctx(), "jansen")
	if err != nil || a.Quota != 1<<30 || a.Plan != "paid" || a.Filtered || a.Contact != "kees@jansen.example" || a.Locale != "nl" || len(a.Addresses) != 1 {
		t.Errorf("%+v %v", a, err)
	}
	offers, err := fx.admin.Offers(fx.ctx(), "jansen")
	if err != nil || len(offers) != 1 || !offers[0].Has {
		t.Errorf("%+v %v", offers, err)
	}
	noError(t, fx.admin.Order(fx.ctx(), "jansen", wire.PutOrder{Name: "More room", Price: "2.50"})) // a double click
	if got := strings.Join(fx.links, "; "); got != "More room 2,50" {
		t.Error("sold:", got)
	}
}

// filterOrders is an OrderService that offers only the spam filter.
type filterOrders struct{ fakeOrders }

func (filterOrders) Offers() []wire.Offer {
	return []wire.Offer{{Name: "Filter", Price: "1", Filter: true}}
}

func TestAnOrderNeverLowersTheQuota(t *testing.T) {
	fx := newFixture(t)
	fx.setDeps(func(d *Deps) { d.Orders = filterOrders{fakeOrders{fx}} })
	fx.addAccount("jansen", "192.0.2.10")
	fx.limits.Quota = 2 * fx.limits.QuotaFiltered
	noError(t, fx.admin.Order(fx.ctx(), "jansen", wire.PutOrder{Name: "Filter", Price: "1"}))
	a, err := fx.admin.Account(fx.ctx(), "jansen")
	noError(t, err)
	if !a.Filtered || a.QuotaBytes != fx.limits.Quota {
		t.Errorf("%+v", a)
	}
}

// slowOrders delays each order.
type slowOrders struct {
	fakeOrders
	delay time.Duration
}

func (s slowOrders) Order(ctx context.Context, put directory.PutAccounts, offer, price string) error {
	if err := host.Sleep(ctx, s.delay); err != nil {
		return err
	}
	return s.fakeOrders.Order(ctx, put, offer, price)
}

// The timeout for reading a request must not limit how long its handler runs.
func TestACallThatTakesLongIsNotCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newSimulatedFixture(t)
		fx.addAccount("jansen")
		c := testConfig()
		c.ReadTimeout = 100 * time.Millisecond
		fx.server.cfg.Store(&c)
		fx.setDeps(func(d *Deps) { d.Orders = slowOrders{fakeOrders{fx}, 5500 * time.Millisecond} }) // huma's body read timeout is five seconds
		if err := fx.admin.Order(fx.ctx(), "jansen", wire.PutOrder{Name: "More room", Price: "2.50"}); err != nil {
			t.Error(err)
		}
		fx.setDeps(func(d *Deps) { d.Replica = slowReplica{&fakeReplica{}} })
		if _, err := fx.admin.Account(fx.ctx(), "jansen"); err != nil {
			t.Error(err)
		}
	})
}

// slowReplica takes one second to catch up.
type slowReplica struct{ *fakeReplica }

func (slowReplica) CatchUp(ctx context.Context) error { return host.Sleep(ctx, time.Second) }
