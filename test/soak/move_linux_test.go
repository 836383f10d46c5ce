package soak

import (
	"context"
	"fmt"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// move lets the customers move in: their accounts and domains, what DNS says of them, and their servers.
func (h *house) move() error {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()
	if err := h.sign(ctx, "lijnwerk.example"); err != nil {
		return err
	}
	for _, c := range h.customers {
		if err := h.account(ctx, c); err != nil {
			return fmt.Errorf("%s: %w", c, err)
		}
		if err := h.open(c); err != nil {
			return fmt.Errorf("%s: %w", c, err)
		}
	}
	return nil
}

// sign makes a key for a domain and publishes its record.
func (h *house) sign(ctx context.Context, domain string) error {
	made, err := h.nodes[0].API.AddDKIM(ctx, domain, wire.AddDKIM{})
	if err != nil {
		return err
	}
	for _, k := range made.Keys {
		for _, r := range k.Records {
			if err := h.names.AddTXT(r.Name+".", r.Text); err != nil {
				return err
			}
		}
	}
	return nil
}

// account makes the customer's account.
func (h *house) account(ctx context.Context, c *customer) error {
	api, login := h.nodes[0].API, mail.Login(c.login)
	access := c.line
	if access == fixed {
		access = adsl
	}
	a := wire.Account{Login: login, Addresses: []string{c.addr.String()}, Filtered: !c.plain, Plan: "paid", Access: access,
		Contact: mail.Address("jan@" + c.domain()), Quota: 200 << 20}
	if _, err := api.AddAccount(ctx, a); err != nil {
		return err
	}
	if _, err := api.AddDomain(ctx, wire.Domain{Name: mail.Domain(c.domain()), Login: login}); err != nil {
		return err
	}
	records := [][3]string{{c.domain(), "TXT", `"v=spf1 include:_spf.lijnwerk.example -all"`}, {"mail." + c.domain(), "A", c.addr.String()}, {reverse(c.addr), "PTR", "mail." + c.domain() + "."}}
	for n := 1; n <= 3; n++ {
		records = append(records, [3]string{c.domain(), "MX", fmt.Sprintf("10 mx%d.lijnwerk.example.", n)})
	}
	if err := add(h.names, records); err != nil {
		return err
	}
	switch c.sends {
	case "address", "server":
		if err := api.PutRelayServer(ctx, login, c.addr.String(), "office server"); err != nil {
			return err
		}
		return h.sign(ctx, c.domain())
	case "password":
		set, err := api.SetPassword(ctx, login, "", wire.SetPassword{})
		c.key = set.Secret
		return err
	}
	return nil
}

// open starts the customer's server.
func (h *house) open(c *customer) error {
	switch c.server {
	case "postfix":
		return h.startPostfix(c)
	case "exim":
		return h.startExim(c)
	}
	s := serverOf(c.server, h.pace.now)
	s.OnMessage = func(m harness.ReceivedMessage) { enter(h.book, m) }
	return h.serve(c.addr.String()+":25", s.hold)
}

// line brings a customer's line up, and tells RADIUS, or takes it down. A line that fails says nothing
// before its session is found dead.
func (h *house) line(c *customer, up bool) {
	h.net.Dark(c.addr, !up)
	if c.online.Swap(up) == up {
		return
	}
	event := "stop"
	if up {
		event = "start"
		c.sessions++
	}
	nas := &harness.AccessServer{NAS: "bras1", Secret: secret, RetryInterval: time.Second, MaxAttempts: 5}
	if err := nas.SendRADIUS(context.Background(), radiusAddr, event, c.login, fmt.Sprintf("%s-%d", c.login, c.sessions)); err != nil {
		h.book.tell(h.pace.now(), "FreeRADIUS did not answer: %v", err) // his mail waits for the next attempt
	}
}
