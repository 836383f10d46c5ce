package node

import (
	"context"

	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// Reload triggers a reload of the configuration. It also retries a failed ACME order. It is called on SIGHUP.
func (n *Node) Reload() {
	n.acme.RetryNow()
	if n.configWatcher != nil {
		n.configWatcher.Reload()
	}
}

// watchConfig applies configuration changes until ctx is canceled.
func (n *Node) watchConfig(ctx context.Context) error {
	if n.configWatcher == nil {
		<-ctx.Done()
		return nil
	}
	return n.configWatcher.Watch(ctx, func(c *config.Config, changed, needRestart []string) { n.reload(ctx, c, changed, needRestart) })
}

func (n *Node) reload(ctx context.Context, c *config.Config, changed, needRestart []string) {
	if n.opts.Level != nil {
		setLevel(n.opts.Level, c.Node.Log.Level)
	}
	c = n.opts.fitToFileLimit(c)
	n.diskSpace.SetThresholds(fulldisk.Thresholds(c.Node.LowSpace))
	n.loginEvents.SetConfig(c.Login)
	n.bounce.SetConfig(c.Bounce)
	n.operator.Store(c.SMTPD.Postmaster)
	n.configureDigests(c)
	if err := n.clientCerts.Load(n.opts.Host.FS, n.log, c.Delivery.ClientCerts); err != nil {
		n.log.Error("cannot load a client certificate", "error", err)
	}
	n.delivery.SetConfig(c.Delivery)
	n.tlsPolicies.SetConfig(tlsPolicyConfig(c))
	n.dmarcReports.SetSender(c.Filter.DMARCReportSender())
	n.historyRetention.Store(int64(c.History.Retention))
	n.historySubjects.Store(c.History.Subjects)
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
	n.dnsWatcher.SetConfig(c.DNSWatch, c.API.MXHosts)
	n.auth.SetConfig(c.Auth)
	n.mailbox.SetConfig(mailboxConfig(c))
	n.mirror.Load().SetConfig(c.Mirror)
	n.ipMonitor.SetConfig(c.Relay.PoolConfig)
	n.port25.SetConfig(c.Port25)
	if err := n.webhooks.SetConfig(c.Events); err != nil {
		n.log.Error("cannot apply events settings", "error", err)
	}
	n.pickup.SetConfig(c.Relay.Pickup)
	if err := n.smtpd.SetRelayConfig(c.Relay.RelayConfig); err != nil {
		n.log.Error("cannot apply relay settings", "error", err)
	}
	n.backups.SetConfig(c.Backup)
	n.objects.SetConfig(c.Objects)
	n.portal.SetConfig(c.Portal)
	n.applyPortalConfig(&c.Portal)
	n.setCatalog(c)
	n.appliedConfig.Store(c)
	if err := n.api.SetConfig(c.API); err != nil {
		n.log.Error("cannot apply api settings", "error", err)
	}
	n.advertiseSettings(c)
	if err := n.keySource.Reload(false); err != nil {
		n.log.Error("cannot apply node.encryption settings", "error", err)
	}
	// If nothing changed locally, keep the cluster's settings. They may come from another node's newer
	// configuration.
	if len(changed) > 0 {
		if err := n.putSettings(ctx, c); err != nil {
			n.log.Error("cannot apply spool and quota settings; will retry at the next configuration change or restart", "error", err)
		}
	}
	n.log.Info("configuration reloaded", "changed", changed, "need_restart", needRestart)
}

// putSettings proposes the cluster-wide settings of c if they differ from the current ones.
func (n *Node) putSettings(ctx context.Context, c *config.Config) error {
	for tries := 3; ; tries-- {
		err := n.cluster.PutSettings(ctx, clusterSettings(c))
		if err == nil {
			return nil
		}
		if tries == 0 || mail.KindOf(err) != mail.Unavailable || host.Sleep(ctx, n.opts.Config.Node.Raft.ApplyTimeout) != nil {
			return err
		}
	}
}

// fitToFileLimit returns c with its limits lowered to fit the open file limit. If that is impossible, it returns c
// unchanged; New has already checked the limit at startup.
func (o *Options) fitToFileLimit(c *config.Config) *config.Config {
	limit := o.maxOpenFiles()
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

func (o *Options) maxOpenFiles() uint64 {
	if o.Host.MaxOpenFiles == nil {
		return 0
	}
	return o.Host.MaxOpenFiles()
}
