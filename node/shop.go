package node

import (
	"context"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/machine"
	"bsmtpd/delivery/notice"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// shelf is what customers can order, and who hears of it.
type shelf struct {
	offers     []wire.Offer
	postmaster mail.Address
}

func (n *Node) setShelf(c *config.Config) {
	s := shelf{postmaster: mail.Address(c.SMTPD.Postmaster)}
	for i := range c.Portal.Offers {
		s.offers = append(s.offers, c.Portal.Offers[i].Out())
	}
	n.shelf.Store(&s)
}

// shop sells it.
type shop struct{ *Node }

var _ accounts.OrderService = shop{}

// Offers implements accounts.OrderService.
func (s shop) Offers() []wire.Offer { return s.shelf.Load().offers }

// Order implements accounts.OrderService. Where the provider cannot be told, the order counts all the same: the trail has it.
func (s shop) Order(ctx context.Context, put directory.PutAccounts, offer, price string) error {
	login, to := put.Items[0].Account.Login, s.shelf.Load().postmaster
	c := machine.PlaceOrder{Put: put, Offer: offer, Price: price}
	var body []byte
	if to != "" {
		who, err := s.noticeRouter().ForAddress(to)
		if err == nil {
			w := notice.PortalComposer{Hostname: s.hostname, Now: s.cluster.Now}
			c.Notice, body, err = w.OrderNotice(who, string(login), offer, price, strings.TrimPrefix(put.By, "person/"))
		}
		if err != nil {
			s.log.Warn("cannot notify the provider of an order; it is recorded in the account's audit log", "account", login, "offer", offer, "error", err)
		}
	}
	_, err := s.cluster.PlaceOrder(ctx, c, body)
	return err
}
