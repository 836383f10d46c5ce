package cluster

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/disk/migrate"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// A downgrade to an older build has two steps. First, while all nodes are running, the cluster lowers its protocol
// version (Node.Downgrade, machine.Downgrade). Then each node in turn is stopped, its data directory is converted
// to the older format (DowngradeDir), and the older build is started.

const downgradePause = time.Second // between passes, for commands that were in flight when the version was lowered

// Downgrade lowers the cluster's protocol version so that its nodes can return to an older build. It returns the
// number of records that it converted. It fails unless every member is known to support the downgrade command.
func (n *Node) Downgrade(ctx context.Context, by string) (records int, err error) {
	if err := n.checkCanDowngrade(ctx); err != nil {
		return 0, err
	}
	if n.HasMirrors() {
		return 0, mail.Fail(mail.Conflict, `some domains use MailMirror, and the older build would never delete their copies; notify these customers and disable their mirrors first ("bsmtpd mirror list", "bsmtpd mirror set DOMAIN --off"; for removed domains "bsmtpd domain removed", "bsmtpd domain purge DOMAIN")`)
	}
	for id := range n.Rulebook().HeldMessages("", &err) {
		return 0, mail.Fail(mail.Conflict, fmt.Sprintf(`%s holds mail, which the older build would never release; remove the rule and release or remove its mail first ("bsmtpd rule list", "bsmtpd rule remove %d --release")`, id, id))
	}
	if err != nil {
		return 0, err
	}
	c := machine.Downgrade{By: by, Limit: machine.DowngradeBatch}
	for pass := 0; ; pass++ { // until a repeated pass changes nothing
		changed := 0
		for more := true; more; {
			res, err := propose[machine.DowngradeResult](ctx, &n.proposer, c, nil)
			if err != nil {
				return records, err
			}
			changed += res.Changed
			c.By, c.AfterLogin, c.AfterMessage, more = "", res.LastLogin, res.LastMessage, res.More
		}
		if records += changed; pass > 0 && changed == 0 {
			return records, nil
		}
		if err := host.Sleep(ctx, downgradePause); err != nil {
			return records, err
		}
	}
}

func (n *Node) checkCanDowngrade(ctx context.Context) error {
	members, err := n.Status(ctx)
	if err != nil {
		return err
	}
	var ca *pki.Authority
	if n.link != nil {
		if ca, err = n.loadCA(); err != nil {
			return err
		}
	}
	for _, m := range members {
		switch protocol := max(m.Protocol, m.Self.Protocol); {
		case protocol >= machine.RequiredProtocol(machine.Downgrade{}) && ca != nil && m.hasCertOlderThan(ca.Cert):
			return mail.Fail(mail.Unavailable, fmt.Sprintf("node %s has no certificate from the current cluster CA, so the older build would reject it; start it and try again in a moment, or remove it", m.Node))
		case protocol >= machine.RequiredProtocol(machine.Downgrade{}):
		case !m.Reachable:
			return mail.Fail(mail.Unavailable, fmt.Sprintf("node %s does not answer (%s), and all nodes must take part; start it or remove it", m.Node, m.Reason))
		default:
			return mail.Fail(mail.Conflict, fmt.Sprintf("node %s already runs an older build; downgrade the others one at a time, or upgrade it first", m.Node))
		}
	}
	return nil
}

// hasCertOlderThan reports whether the member's certificate was issued by a predecessor of ca. For an unreachable
// member, this is inferred from the certificate's issue time.
func (m *MemberStatus) hasCertOlderThan(ca *x509.Certificate) bool {
	if m.Reachable {
		return m.Self.CAFingerprint != "" && m.Self.CAFingerprint != pki.FingerprintOf(ca).String() // older builds report no fingerprint
	}
	const clockSkew = time.Minute // tolerated difference between the nodes' clocks
	return m.NotAfter.Std().Add(clockSkew - pki.NodeCertLifetime).Before(ca.NotBefore.Add(pki.Backdate))
}

// DowngradeResult is the result of DowngradeDir.
type DowngradeResult struct {
	Node   string `json:"node"`
	Format int    `json:"form"`  // resulting format of the data directory
	Moved  int    `json:"moved"` // number of records moved
}

// DowngradeDir converts the data directory of a stopped node to migrate.DowngradeFormat, so that an older build can
// start on it with all its mail. For a standalone node it also lowers the protocol version. A larger cluster must
// run Node.Downgrade first: DowngradeDir fails while the directory holds data that the older build cannot read.
//
// An interrupted conversion is completed by another call. Until the last write, this build can also start on the
// directory.
func DowngradeDir(ctx context.Context, h host.Host, dir, node string) (res DowngradeResult, err error) {
	defer func() { err = datadir.ExplainPermissions(h, dir, err) }()
	id, fresh, err := datadir.LoadIdentity(h, dir, node, false)
	if err != nil {
		return res, err
	}
	if fresh {
		return res, mail.Fail(mail.NotFound, fmt.Sprintf("there is no data directory %s; specify one with --data", dir))
	}
	if id.TestCopy {
		return res, mail.Fail(mail.Conflict, fmt.Sprintf("nothing was changed, because %s is a test copy, which an older build would run as a live server", dir))
	}
	res = DowngradeResult{Node: id.Node, Format: id.Format}
	if id.Format <= migrate.DowngradeFormat {
		return res, nil
	}
	if id.Format == datadir.FormatEncrypted {
		return res, mail.Fail(mail.Conflict, fmt.Sprintf(`nothing was changed, because the older build cannot read the encrypted data in %s; start this node with its key and node.encryption.off, wait until "bsmtpd status" no longer mentions encryption, then stop it again`, dir))
	}
	if !id.Ready {
		return res, mail.Fail(mail.Denied, fmt.Sprintf("node %s never became active in its cluster and holds no mail; empty %s and start the older build", id.Node, dir))
	}
	if err := downgradeStandalone(ctx, h, dir, id.Node); err != nil {
		return res, err
	}
	if res.Moved, err = migrate.Downgrade(h, dir, id); err == nil {
		res.Format = migrate.DowngradeFormat
	}
	return res, err
}

// downgradeStandalone temporarily starts a node that has no peers and runs Node.Downgrade on it. It does nothing if
// the node has peers.
func downgradeStandalone(ctx context.Context, h host.Host, dir, node string) error {
	db, err := datadir.OpenState(h.FS, dir, datadir.DiscardLogger{}, kv.Options{FS: h.FS, MustExist: true, ReadOnly: true})
	if err != nil {
		return err
	}
	members, err := (membership.Reader{R: db}).Members()
	if err = errors.Join(err, db.Close()); err != nil || len(members) > 1 {
		return err
	}
	n, err := Open(h, Options{Dir: dir, Node: node, standalone: true, Log: slog.New(slog.DiscardHandler), Registry: metric.New()})
	if err != nil {
		return err
	}
	if err = n.WaitReady(ctx); err == nil {
		_, err = n.Downgrade(ctx, "bsmtpd spool downgrade")
	}
	return errors.Join(err, n.Close())
}
