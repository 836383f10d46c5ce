package node

import (
	"context"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// The setup has no network, so a delivery attempt would fail, and could be the last one before a bounce.
func TestRunIsolatedLeavesQueuedMailAlone(t *testing.T) {
	h, conf := host.System(), config.Default()
	conf.Node.DataDir = t.TempDir()
	withCluster := func(f func(*cluster.Node)) {
		n, err := cluster.Open(h, cluster.Options{Dir: conf.Node.DataDir, Node: conf.Node.Name, Init: true, Settings: clusterSettings(conf),
			StandaloneElectionTimeout: conf.Node.Raft.Heartbeat, Log: slog.New(slog.DiscardHandler), Registry: metric.New()})
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		if err := n.WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		f(n)
	}
	queue := spool.AccountQueue("jansen")
	withCluster(func(n *cluster.Node) {
		route, _ := nexthop.Parse("mail.jansen.example")
		_, err := command.Propose(t.Context(), n, directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen", Route: route}}}})
		if err == nil {
			_, err = n.Enqueue(t.Context(), spool.Enqueue{Envelope: mail.Envelope{From: "anna@a.example"}, Size: 3,
				Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: "piet@jansen.example"}}}}}, strings.NewReader("x\r\n"))
		}
		if err != nil {
			t.Fatal(err)
		}
	})
	readQueue := func() (q spool.Queue) {
		withCluster(func(n *cluster.Node) { q, _, _ = n.Spool().Queue(queue) })
		return q
	}
	before := readQueue()
	if err := RunIsolated(t.Context(), h, conf, "test", func(ctx context.Context) error { return host.Sleep(ctx, time.Second) }); err != nil {
		t.Fatal(err)
	}
	if after := readQueue(); before.Messages != 1 || !reflect.DeepEqual(before, after) {
		t.Errorf("the queue changed from\n%+v to\n%+v", before, after)
	}
}
