package soak

import (
	"context"
	"fmt"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// addCustomers creates the customers' accounts, domains and DNS records, and starts their servers.
func (pr *provider) addCustomers() error {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()
	if err := pr.addDKIMKey(ctx, "lijnwerk.example"); err != nil {
		return err
	}
	for _, c := range pr.customers {
		if err := pr.addAccount(ctx, c); err != nil {
			return fmt.Errorf("%s: %w", c, err)
		}
		if err := pr.startCustomerServer(c); err != nil {
			return fmt.Errorf("%s: %w", c, err)
		}
	}
	return nil
}

// addDKIMKey creates a DKIM key for a domain and publishes it in DNS.
func (pr *provider) addDKIMKey(ctx context.Context, domain string) error {
	result, err := pr.nodes[0].API.AddDKIM(ctx, domain, wire.AddDKIM{})
	if err != nil {
		return err
	}
	for _, k := range result.Keys {
		for _, r := range k.Records {
			if err := pr.dns.AddTXT(r.Name+".", r.Text); err != nil {
				return err
			}
		}
	}
	return nil
}

// addAccount creates a customer's account, domain, DNS records and relay credentials.
func (pr *provider) addAccount(ctx context.Context, c *customer) error {
	api, login := pr.nodes[0].API, mail.Login(c.login)
	access := c.access
	if access == accessFixed {
		access = accessADSL
	}
	a := wire.Account{Login: login, Addresses: []string{c.addr.String()}, Filtered: !c.unfiltered, Plan: "paid", Access: access,
		Contact: mail.Address("jan@" + c.domain()), Quota: 200 << 20}
	if _, err := api.AddAccount(ctx, a); err != nil {
		return err
	}
	if _, err := api.AddDomain(ctx, wire.Domain{Name: mail.Domain(c.domain()), Login: login}); err != nil {
		return err
	}
	records := [][3]string{{c.domain(), "TXT", `"v=spf1 include:_spf.lijnwerk.example -all"`}, {"mail." + c.domain(), "A", c.addr.String()}, {reverseName(c.addr), "PTR", "mail." + c.domain() + "."}}
	for n := 1; n <= 3; n++ {
		records = append(records, [3]string{c.domain(), "MX", fmt.Sprintf("10 mx%d.lijnwerk.example.", n)})
	}
	if err := addRecords(pr.dns, records); err != nil {
		return err
	}
	switch c.relayAuth {
	case "address", "server":
		if err := api.PutRelayServer(ctx, login, c.addr.String(), "office server"); err != nil {
			return err
		}
		return pr.addDKIMKey(ctx, c.domain())
	case "password":
		set, err := api.SetPassword(ctx, login, "", wire.SetPassword{})
		c.password = set.Secret
		return err
	}
	return nil
}

func (pr *provider) startCustomerServer(c *customer) error {
	switch c.serverKind {
	case "postfix":
		return pr.startPostfix(c)
	case "exim":
		return pr.startExim(c)
	}
	s := newCustomerServer(c.serverKind, pr.clock.now)
	s.OnMessage = func(m harness.ReceivedMessage) { recordMessage(pr.ledger, m) }
	return pr.serve(c.addr.String()+":25", s.handle)
}

// setLink brings a customer's link up or down, and then reports the change by RADIUS. A link goes silent before its
// session is reported as stopped.
func (pr *provider) setLink(c *customer, up bool) {
	pr.net.SetOffline(c.addr, !up)
	if c.online.Swap(up) == up {
		return
	}
	event := "stop"
	if up {
		event = "start"
		c.sessions++
	}
	nas := &harness.AccessServer{NAS: "bras1", Secret: radiusSecret, RetryInterval: time.Second, MaxAttempts: 5}
	if err := nas.SendRADIUS(context.Background(), radiusAddr, event, c.login, fmt.Sprintf("%s-%d", c.login, c.sessions)); err != nil {
		pr.ledger.logEvent(pr.clock.now(), "FreeRADIUS did not answer: %v", err) // the mail waits for the next retry
	}
}
