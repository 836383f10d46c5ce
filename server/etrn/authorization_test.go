package etrn_test

import (
	"net/netip"
	"slices"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestCustomerByAddress(t *testing.T) {
	f := newFixture(t)
	apply(f, func(txn *spool.Txn) (*relay.Server, error) {
		_, server, err := relay.PutServer{Login: "bob", Name: "198.51.100.7", MaxServers: 1, By: "test"}.Apply(txn.Tx, txn.Now)
		return server, err
	})
	for address, want := range map[string]mail.Login{
		"192.0.2.1":           "alice",
		"::ffff:192.0.2.1":    "alice",
		"fe80::1%eth0":        "alice",
		"192.0.2.2":           "bob",
		"198.51.100.7":        "bob", // a registered relay client
		"::ffff:198.51.100.7": "bob",
		"192.0.2.3":           "",
	} {
		if got, err := f.service.AccountByAddress(netip.MustParseAddr(address)); got != want || err != nil {
			t.Errorf("Customer(%s) = %q, %v; want %q", address, got, err, want)
		}
	}
	if got, err := f.service.AccountByAddress(netip.Addr{}); got != "" || err != nil {
		t.Errorf("Customer of the zero address = %q, %v; want none", got, err)
	}
}

func TestDomainsOfOwnAccount(t *testing.T) {
	f := newFixture(t)
	for name, want := range map[string][]mail.Domain{
		"example.org":           {"example.org"},
		"EXAMPLE.Org.":          {"example.org"},
		"mx.office.example.org": {"example.org"},
		"mx.shop.example.org":   {"shop.example.org"},
		"@example.org":          {"example.org", "shop.example.org"}, // neither myexample.org nor Bob's subdomain
		"@org":                  {"example.org", "myexample.org", "shop.example.org"},
	} {
		got, err := f.service.Domains("alice", name)
		if slices.Sort(got); !slices.Equal(got, want) || err != nil {
			t.Errorf("Domains(%q) = %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestRejectedRequestStartsNoDelivery(t *testing.T) {
	f := newFixture(t)
	queues := map[spool.QueueName]mail.Address{aliceQueue: "info@example.org", spool.AccountQueue("bob"): "info@example.net"}
	for q, to := range queues {
		f.enqueue(q, to)
		f.failDelivery(q)
	}
	for _, tc := range []struct {
		login mail.Login
		name  string
		want  mail.Kind
	}{
		{"alice", "example.net", mail.Denied},
		{"alice", "@example.net", mail.Denied},
		{"alice", "bob.example.org", mail.Denied},
		{"alice", "mx.bob.example.org", mail.Denied},
		{"alice", "example.com", mail.Denied},
		{"alice", "org", mail.Denied},
		{"bob", "example.org", mail.Denied},
		{"unknown", "example.org", mail.Denied},
		{"", "example.org", mail.Denied},
		{"", "@example.org", mail.Denied},
		{"alice", "@", mail.Invalid},
		{"alice", "example..org", mail.Invalid},
		{"alice", "info@example.org", mail.Invalid},
	} {
		desc := tc.name + " by " + string(tc.login)
		_, err := f.service.ETRN(t.Context(), tc.login, tc.name)
		wantKind(t, "ETRN "+desc, err, tc.want)
		_, err = f.service.ATRN(t.Context(), tc.login, tc.name)
		wantKind(t, "ATRN "+desc, err, tc.want)
	}
	for q := range queues {
		f.wantNextAttempt(q, spool.DefaultSettings().Retry, spool.CauseTimer)
	}
	if len(f.pushes) != 0 {
		t.Errorf("pushes = %v, want none", f.pushes)
	}
}
