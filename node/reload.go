package node

import (
	"context"

	"bsmtpd/cluster/fulldisk"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// Reload reads the configuration again: SIGHUP.
func (n *Node) Reload() {
	if n.watcher != nil {
		n.watcher.Reload()
	}
}

// watch takes over what changes in the configuration until ctx ends.
func (n *Node) watch(ctx context.Context) error {
	if n.watcher == nil {
		<-ctx.Done()
		return nil
	}
	return n.watcher.Watch(ctx, func(c *config.Config, changed, needRestart []string) { n.reload(ctx, c, changed, needRestart) })
}

func (n *Node) reload(ctx context.Context, c *config.Config, changed, needRestart []string) {
	if n.opts.Level != nil {
		setLevel(n.opts.Level, c.Node.Log.Level)
	}
	c = n.opts.fitted(c)
	n.rules.set(c)
	n.space.SetThresholds(fulldisk.Thresholds(c.Node.LowSpace))
	n.login.SetConfig(c.Login)
	n.bounce.SetConfig(c.Bounce)
	n.alarm.SetOperator(c.SMTPD.Postmaster)
	n.accuser.SetOperator(c.SMTPD.Postmaster)
	n.setDigests(c)
	n.delivery.SetConfig(c.Delivery)
	n.policies.SetConfig(travels(c))
	n.life.Store(int64(c.History.Retention))
	if err := n.filter.SetConfig(c.Filter); err != nil {
		n.log.Error("cannot apply filter settings", "error", err)
	}
	if err := n.smtpd.SetConfig(c.SMTPD); err != nil {
		n.log.Error("cannot apply smtpd settings", "error", err)
	}
	n.outbound.SetConfig(c.Relay.Config)
	n.forward.SetConfig(c.Relay.Forwarding)
	n.forward.SetNames(providerNames(c))
	n.srsMX.SetHosts(c.API.MXHosts)
	n.dns.SetConfig(c.DNSWatch, c.API.MXHosts)
	n.signin.SetConfig(c.Auth)
	n.mailbox.SetConfig(collecting(c))
	n.mirror.Load().SetConfig(c.Mirror)
	n.exits.SetConfig(c.Relay.PoolConfig)
	n.access.SetConfig(c.Port25)
	if err := n.webhooks.SetConfig(c.Events); err != nil {
		n.log.Error("cannot apply events settings", "error", err)
	}
	n.pickup.SetConfig(c.Relay.Pickup)
	if err := n.smtpd.SetRelayConfig(c.Relay.RelayConfig); err != nil {
		n.log.Error("cannot apply relay settings", "error", err)
	}
	n.portal.SetConfig(c.Portal)
	n.setPortal(&c.Portal)
	n.setShelf(c)
	n.applied.Store(c)
	if err := n.api.SetConfig(c.API); err != nil {
		n.log.Error("cannot apply api settings", "error", err)
	}
	if err := n.keySource.Reload(false); err != nil {
		n.log.Error("cannot apply node.encryption settings", "error", err)
	}
	// Where nothing has changed here, those in force may be another node's, and newer.
	if len(changed) > 0 {
		if err := n.putSettings(ctx, c); err != nil {
			n.log.Error("cannot apply spool and quota settings; will retry at the next configuration change or restart", "error", err)
		}
	}
	n.log.Info("configuration reloaded", "changed", changed, "need_restart", needRestart)
}

// putSettings proposes the settings that belong to the cluster, if they differ.
func (n *Node) putSettings(ctx context.Context, c *config.Config) error {
	for tries := 3; n.cluster.Settings() != settings(c); tries-- {
		err := command.Do(ctx, n.cluster, settings(c))
		if err != nil && (tries == 0 || mail.KindOf(err) != mail.Unavailable || host.Sleep(ctx, n.opts.Config.Node.Raft.ApplyTimeout) != nil) {
			return err
		}
	}
	return nil
}

// fitted is c as far as the system allows it. New has looked at the limit before.
func (o *Options) fitted(c *config.Config) *config.Config {
	limit := o.openFiles()
	out, _, lowered, err := config.FitFileLimit(*c, limit)
	if err != nil {
		return c
	}
	if lowered != "" {
		o.Log.Warn("the open file limit is too low for the configuration: "+lowered+
			"; raise the limit (ulimit -n, or LimitNOFILE in the service unit) or lower these settings", "open_files", limit)
	}
	return &out
}

func (o *Options) openFiles() uint64 {
	if o.Host.MaxOpenFiles == nil {
		return 0
	}
	return o.Host.MaxOpenFiles()
}
