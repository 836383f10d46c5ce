package node

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/node/config"
)

// SIGHUP may be sent only to reread files that the configuration names. It must not overwrite cluster settings that
// came from another node's newer configuration.
func TestUnchangedReloadKeepsClusterSettings(t *testing.T) {
	h := host.System()
	conf, err := config.Load(config.Options{FS: h.FS, DataDir: t.TempDir(), Flags: map[string]string{
		"smtpd.listen": "127.0.0.1:0", "api.address": "", "login.radius.listen": ""}})
	if err != nil {
		t.Fatal(err)
	}
	n, err := New(Options{Config: conf, Host: h, Log: slog.New(slog.DiscardHandler), Version: "test", Init: true})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	select {
	case <-n.readyCh:
	case <-time.After(time.Minute):
		t.Fatal("the node does not begin")
	}
	newer := clusterSettings(conf)
	newer.Limits.Quota *= 2
	if err := command.Do(ctx, n.cluster, newer); err != nil {
		t.Fatal(err)
	}
	n.reload(ctx, conf, nil, nil)
	if n.cluster.Settings() != newer {
		t.Error("the settings of before are in force")
	}
	n.reload(ctx, conf, []string{"quota.default"}, nil)
	if n.cluster.Settings() != clusterSettings(conf) {
		t.Error("a change was not taken over")
	}
}
