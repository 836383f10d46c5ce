// Package bootstrap prepares the data directory of a new node before its first start. [Init] creates a cluster, and
// [Join] joins the existing one given in [JoinOptions].
package bootstrap

import (
	"context"
	"crypto/ecdsa"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// joinKeyName is the file that holds a node's private key until the node is admitted; see also
// datadir.CertificateName.
const joinKeyName = "join.pem"

// Init creates the data directory of the first node of a new cluster. The directory must be missing or empty. If it
// is already initialized, Init returns an error of kind Exists.
func Init(h host.Host, dir, node string, now time.Time) (datadir.Identity, error) {
	if err := pki.CheckNode(node); err != nil {
		return datadir.Identity{}, err
	}
	id, fresh, err := datadir.LoadIdentity(h, dir, node, true)
	if err != nil {
		return id, err
	}
	if !fresh {
		return id, mail.Failf(mail.Exists, "data directory %s already belongs to node %s of cluster %s", dir, id.Node, id.Cluster)
	}
	return datadir.Create(h, dir, datadir.Identity{Format: datadir.OldestFormat, Cluster: datadir.NewClusterID(h), Node: node, Created: mail.At(now)})
}

// JoinOptions describes a new node and the cluster that it joins.
type JoinOptions struct {
	Dir       string
	Node      string // name of the new node
	Address   string // cluster address of any member
	Token     string // join token, from pki.Token.Text
	Advertise string // address at which peers reach the new node
	Site      string
	Learner   bool
	Version   string
	Wall      func() time.Time // nil for the system clock
	Timeout   time.Duration    // for the join request; see link.JoinOptions

	// IfUnused calls fn with the directory's identity if its node has never held an account or mail, and otherwise
	// returns an error of kind Denied. If it is nil, every directory of another cluster is rejected.
	IfUnused func(fn func(datadir.Identity) error) error

	// OnSettings, if set, receives pki.JoinReply.Settings before the join is complete. If it fails or the process
	// dies, the next Join fetches the settings again.
	OnSettings func(settings []byte) error
}

// JoinResult is the result of Join.
type JoinResult struct {
	Identity      datadir.Identity
	Members       []pki.Member // member list from the reply; nil if AlreadyMember is set
	AlreadyMember bool         // the node had already joined, so no request was sent
	MovedTo       string       // subdirectory with the files of the unused node that had the directory, if any
}

// Join creates the data directory of a new node and asks a member to admit it. The directory and the node's key are
// durable before the request is sent. After a lost reply or a power failure, Join retries with the same key, which
// the token admits again. Join does nothing if the node is already a member of the cluster, so it can be called at
// every start. The directory may also be that of an unused node; see JoinOptions.IfUnused.
//
// Network errors and errors of kind Unavailable or Limit may be temporary. A new directory is kept after other
// errors too; it holds only the identity and the key.
func Join(ctx context.Context, h host.Host, o JoinOptions) (JoinResult, error) {
	if o.Wall == nil {
		o.Wall = time.Now
	}
	t, err := o.check()
	if err != nil {
		return JoinResult{}, err
	}
	movedTo, err := o.takeOver(h, t)
	if err != nil {
		return JoinResult{}, err
	}
	res, err := o.join(ctx, h, t)
	res.MovedTo = movedTo
	return res, err
}

func (o JoinOptions) join(ctx context.Context, h host.Host, t pki.Token) (JoinResult, error) {
	id, fresh, err := datadir.LoadIdentity(h, o.Dir, o.Node, true)
	switch {
	case err != nil:
		return JoinResult{}, err
	case !fresh && id.Cluster != t.Cluster:
		return JoinResult{}, otherClusterError(o.Dir, id, t, "")
	}
	admitted, err := isAdmitted(h, o.Dir, id, fresh)
	if err != nil {
		return JoinResult{}, err
	}
	if admitted {
		return JoinResult{Identity: id, AlreadyMember: true}, removeJoinKey(h, o.Dir)
	}
	if err := t.Check(o.Wall()); err != nil {
		return JoinResult{}, err
	}
	if fresh {
		if id, err = datadir.Create(h, o.Dir, o.newIdentity(t)); err != nil {
			return JoinResult{}, err
		}
	}
	key, err := loadOrCreateJoinKey(h, o.Dir)
	if err != nil {
		return JoinResult{}, err
	}
	cert, reply, err := link.Join(ctx, h, link.JoinOptions{Address: o.Address, Token: t, Key: key, Node: o.Node, Advertise: o.Advertise,
		Version: o.Version, Learner: o.Learner, Site: o.Site, Protocol: machine.ProtocolVersion, Settings: o.OnSettings != nil, Wall: o.Wall, Timeout: o.Timeout})
	if err != nil {
		return JoinResult{Identity: id}, err
	}
	if o.OnSettings != nil {
		if err := o.OnSettings(reply.Settings); err != nil {
			return JoinResult{Identity: id}, err
		}
	}
	// Save the peers' keys first, because writing the certificate completes the join.
	if err := writeMembers(h, o.Dir, reply); err != nil {
		return JoinResult{Identity: id}, err
	}
	if err := datadir.WriteCertificate(h, o.Dir, cert); err != nil {
		return JoinResult{Identity: id}, err
	}
	return JoinResult{Identity: id, Members: reply.Members}, removeJoinKey(h, o.Dir)
}

// IsMember reports whether the node of a data directory already belongs to a cluster.
func IsMember(h host.Host, dir, node string) (bool, error) {
	if _, needed := datadir.NeedsRename(h, dir, node); needed {
		return false, nil
	}
	id, fresh, err := datadir.LoadIdentity(h, dir, node, true)
	if err != nil {
		return false, datadir.ExplainPermissions(h, dir, err)
	}
	return isAdmitted(h, dir, id, fresh)
}

// CheckExists returns an error if the data directory is missing or empty, so that a server never creates a cluster
// implicitly (guarantee C14). A server with a cluster port and no data is more likely to have lost its disk than to
// be the first node. As a separate cluster it would have no domains and refuse all customers' mail.
func CheckExists(h host.Host, dir, node string) error {
	_, fresh, err := datadir.LoadIdentity(h, dir, "", true)
	if err == nil && fresh {
		err = mail.Failf(mail.Denied, `data directory %s is missing or empty, and is never initialized automatically or by --init when node.cluster.listen is set. Check that its disk is mounted. If the disk was lost, run "bsmtpd cluster remove %s" on another node, then start this one with --join MEMBER:PORT --token-file FILE. For the first node of a new cluster only, run "bsmtpd cluster init"`,
			dir, node)
	}
	return datadir.ExplainPermissions(h, dir, err)
}

func (o JoinOptions) check() (pki.Token, error) {
	if err := pki.CheckNode(o.Node); err != nil {
		return pki.Token{}, err
	}
	if err := membership.CheckSite(o.Site); err != nil {
		return pki.Token{}, err
	}
	if o.Advertise == "" {
		return pki.Token{}, mail.Fail(mail.Invalid, "node.cluster.listen is not set, so other nodes cannot connect to this one")
	}
	if err := pki.CheckAddress(o.Advertise); err != nil {
		return pki.Token{}, err
	}
	if err := pki.CheckAddress(o.Address); err != nil {
		return pki.Token{}, fmt.Errorf("member address: %w", err)
	}
	return pki.ParseToken(o.Token)
}

// isAdmitted reports whether the directory's node is a member: it either created the cluster or has received its
// certificate.
func isAdmitted(h host.Host, dir string, id datadir.Identity, fresh bool) (bool, error) {
	if fresh || id.MoveTo != "" {
		return false, nil
	}
	if !id.Joined {
		return true, nil
	}
	_, err := h.FS.Stat(path.Join(dir, datadir.CertificateName))
	switch {
	case err == nil:
		return true, nil
	case !errors.Is(err, fs.ErrNotExist):
		return false, fmt.Errorf("check the node's certificate: %w", err)
	case id.Ready:
		return false, mail.Failf(mail.Broken, "data directory %s of node %s lacks its key and certificate file %s; "+
			"restore that file from a backup of this node, or run \"bsmtpd cluster remove %s\" on another node, move this directory aside and join again",
			dir, id.Node, datadir.CertificateName, id.Node)
	}
	return false, nil
}

// loadOrCreateJoinKey returns the key for the join request, and creates it if it is missing. A missing key means
// that no request has been sent yet.
func loadOrCreateJoinKey(h host.Host, dir string) (*ecdsa.PrivateKey, error) {
	name := path.Join(dir, joinKeyName)
	data, err := host.ReadFile(h.FS, name, pki.MaxPEM)
	switch {
	case err == nil:
		key, err := pki.ParseKey(data)
		if err != nil {
			return nil, fmt.Errorf("%s is damaged: %w; if this node never joined, empty %s and join again", name, err, dir)
		}
		return key, nil
	case !errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("read the join key: %w", err)
	}
	key, err := pki.NewKey(host.RandReader(h.Rand("node-key")))
	if err != nil {
		return nil, err
	}
	if data, err = pki.MarshalKey(key); err != nil {
		return nil, err
	}
	return key, datadir.WriteSecret(h.FS, name, data)
}

func removeJoinKey(h host.Host, dir string) error {
	err := h.FS.Remove(path.Join(dir, joinKeyName))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("remove the obsolete join key: %w", err)
	}
	return host.SyncDir(h.FS, dir)
}

// CheckAdmitted returns an error if the directory's node has not finished joining.
func CheckAdmitted(h host.Host, dir string, id datadir.Identity) error {
	admitted, err := isAdmitted(h, dir, id, false)
	if err == nil && !admitted {
		return mail.Failf(mail.Denied, "node %s has not finished joining cluster %s; "+
			"run \"bsmtpd cluster join ADDR --token-file FILE\", or start it with --join ADDR --token-file FILE", id.Node, id.Cluster)
	}
	return err
}

// writeMembers writes the peers file of a newly admitted node. It writes nothing if the reply comes from an older
// build and lacks the keys or the log index. The node then accepts any valid certificate until it has applied its
// own admission (see authorizePeer in package cluster).
func writeMembers(h host.Host, dir string, r pki.JoinReply) error {
	p := datadir.Peers{Applied: r.Applied}
	for _, m := range r.Members {
		if len(m.Key) == 0 {
			return nil
		}
		p.Members = append(p.Members, datadir.Peer{Node: m.Node, Address: m.Address, Key: m.Key})
	}
	if p.Applied == 0 {
		return nil
	}
	return p.Write(h, dir)
}
