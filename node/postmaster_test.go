package node

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
	"bsmtpd/test/tempdir"
)

// startNode starts a node with the given smtpd.postmaster setting. It returns the node and a function that adds
// accounts.
func startNode(t *testing.T, postmaster string) (*Node, func(directory.Account)) {
	t.Helper()
	h := host.System()
	conf, err := config.Load(config.Options{FS: h.FS, DataDir: tempdir.Short(t), Flags: map[string]string{"smtpd.listen": "127.0.0.1:0", "api.address": "", "login.radius.listen": "",
		"node.provider_domains": "provider.example", "smtpd.postmaster": postmaster, "delivery.resolver": "127.0.0.1:9", "filter.lookups.resolver": "127.0.0.1:9"}})
	if err != nil {
		t.Fatal(err)
	}
	n, err := New(Options{Config: conf, Host: h, Log: slog.New(slog.DiscardHandler), Version: "test", Init: true})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	select {
	case <-n.readyCh:
	case <-time.After(time.Minute):
		t.Fatal("the node does not begin")
	}
	return n, func(a directory.Account) {
		t.Helper()
		if _, err := command.Propose(ctx, n.cluster, directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: a}}}); err != nil {
			t.Fatal(err)
		}
	}
}

// A new installation may name a postmaster address that belongs to no account. The node warns before any mail is
// missed, and stops warning once an account has the address.
func TestAnUnownedPostmasterAddressCausesAWarning(t *testing.T) {
	n, add := startNode(t, "postmaster@provider.example")
	add(directory.Account{Login: "jansen"})
	if w := n.postmaster.Warnings(); len(w) != 1 || !strings.Contains(w[0], "no account has that address") || !strings.Contains(w[0], "--alias postmaster") {
		t.Errorf("%q", w)
	}
	add(directory.Account{Login: "office", Aliases: []string{"postmaster"}})
	if w := n.postmaster.Warnings(); len(w) != 0 {
		t.Errorf("%q", w)
	}
}

// Complaints that arrive before any account has the postmaster address create the account "postmaster" and are
// stored there. The warning about that unread mail must remain after another account gets the address.
func TestEarlierPostmasterMailCausesAWarning(t *testing.T) {
	n, add := startNode(t, "office@provider.example")
	add(directory.Account{Login: "jansen"})
	if _, err := n.postmaster.EnsureAccount(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := n.cluster.Enqueue(t.Context(), spool.Enqueue{Envelope: mail.Envelope{From: "anna@a.example"}, Size: 3,
		Targets: []spool.Target{{Queue: "mailbox/postmaster", To: []mail.Recipient{{Address: "abuse@provider.example"}}}}}, strings.NewReader("x\r\n")); err != nil {
		t.Fatal(err)
	}
	if w := n.postmaster.Warnings(); len(w) != 2 || !strings.Contains(w[0], `"bsmtpd account add office"`) || !strings.Contains(w[1], "mailbox list postmaster") {
		t.Errorf("%q", w)
	}
	add(directory.Account{Login: "office"})
	if w := n.postmaster.Warnings(); len(w) != 1 || !strings.Contains(w[0], "mailbox list postmaster") || !strings.Contains(w[0], "delivered to office@provider.example") {
		t.Errorf("%q", w)
	}
}
