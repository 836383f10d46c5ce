package node

import (
	"context"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// offerCatalog holds the offers that customers can order and the address that is notified of orders.
type offerCatalog struct {
	offers     []wire.Offer
	postmaster mail.Address
}

func (n *Node) setCatalog(c *config.Config) {
	catalog := offerCatalog{postmaster: mail.Address(c.SMTPD.Postmaster)}
	for i := range c.Portal.Offers {
		catalog.offers = append(catalog.offers, c.Portal.Offers[i].ToWire())
	}
	n.catalog.Store(&catalog)
}

// orderService lists offers and places orders for the API.
type orderService struct{ *Node }

var _ accounts.OrderService = orderService{}

// Offers implements accounts.OrderService.
func (s orderService) Offers() []wire.Offer { return s.catalog.Load().offers }

// Order implements accounts.OrderService. The order takes effect even if the provider cannot be notified, because
// the audit log records it.
func (s orderService) Order(ctx context.Context, put directory.PutAccounts, offer, price string) error {
	login, to := put.Items[0].Account.Login, s.catalog.Load().postmaster
	c := machine.PlaceOrder{Put: put, Offer: offer, Price: price}
	var body []byte
	if to != "" {
		recipients, err := s.noticeRouter().To(to)
		if err == nil {
			c.Notice, body, err = s.composer().OrderNotice(recipients, string(login), offer, price, strings.TrimPrefix(put.By, "person/"))
		}
		if err != nil {
			s.log.Warn("cannot notify the provider of an order; it is recorded in the account's audit log", "account", login, "offer", offer, "error", err)
		}
	}
	_, err := s.cluster.PlaceOrder(ctx, c, body)
	return err
}
