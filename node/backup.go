package node

import (
	"context"
	"slices"
	"strings"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/disk/keysource"
	"bsmtpd/cluster/objects/objimport"
	"bsmtpd/cluster/objects/offload"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/backup"
	"bsmtpd/node/config"
	"bsmtpd/server/imap"
	"bsmtpd/spool/body"
	"bsmtpd/spool/listing"
)

func (n *Node) buildBackups(c *config.Config) {
	n.backups = backup.New(c.Backup, backup.Deps{
		Host: n.backupHost, Cluster: n.cluster, Owner: n.owner, Getenv: n.opts.getenv, Log: n.log, Metrics: n.reg,
		Mail:           backup.MailDisk{Dir: c.Node.DataDir, MinFree: func() int64 { return int64(n.appliedConfig.Load().Node.LowSpace.SoftBytes) }},
		ReclaimObjects: n.objects.Reclaim,
		LoadKeys:       n.keySource.Keys,
		CheckSpace:     func() error { return n.diskSpace.Admit() },
		IsReady:        func() bool { return len(n.NotReady()) == 0 },
		MaxAge:         func() time.Duration { return n.appliedConfig.Load().Node.MaxBackupAge },
	})
}

// getenv returns the value of a variable in the environment from which the configuration was loaded.
func (o *Options) getenv(name string) string {
	for _, v := range slices.Backward(o.Source.Environ) {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value
		}
	}
	return ""
}

// UnlockRepo gives repo the configured encryption keys.
func UnlockRepo(h host.Host, c config.Node, repo *backup.Repo) (err error) {
	repo.Keyring, err = keysource.Load(h, keyConfig(c))
	return err
}

// ClusterID returns the ID of the cluster to which the data directory belongs, or "" if it cannot be read.
func ClusterID(h host.Host, dataDir string) string {
	id, _, err := datadir.LoadIdentity(h, dataDir, "", true)
	if err != nil {
		return ""
	}
	return id.Cluster
}

// RestoreFromRepo creates the data directory of a new single-node cluster from a backup in a repository. The
// directory must be missing or empty. It sets the directory, node name and time in o.
func RestoreFromRepo(ctx context.Context, h host.Host, c config.Node, repo backup.Repo, o backup.RestoreOptions) (_ backup.Restored, err error) {
	if repo.Keyring, err = keysource.LoadDurable(h, keyConfig(c)); err != nil {
		return backup.Restored{}, err
	}
	o.Dir, o.Node, o.Now = c.DataDir, c.Name, mail.At(time.Now())
	return repo.Restore(ctx, withDataDirOwner(h, c), o)
}

// RestoreIntoObjects makes a full restore write the bodies to the configured object store, whose prefix must be empty.
// getenv returns the environment variables with the credentials.
func RestoreIntoObjects(ctx context.Context, h host.Host, c offload.Config, getenv func(string) string, o *backup.RestoreOptions) error {
	if !c.IsSet() {
		return mail.Fail(mail.Invalid, "no object store is configured; set objects.bucket, objects.endpoint, the credentials and a new objects.prefix")
	}
	store, err := offload.Open(h, c, getenv)
	if err != nil {
		return err
	}
	random := host.RandReader(h.Rand("object-store"))
	o.Bodies = objimport.Target{Store: store, Rand: random, Summarize: listing.NewSummarizer(imap.Structure).Summarize,
		Claim: func(ctx context.Context, cluster string) (body.ObjectStore, error) {
			return offload.Claim(ctx, store, cluster, random)
		},
		Release: func(ctx context.Context) error { return offload.Unclaim(ctx, store) },
	}.Importer(ctx)
	return nil
}
