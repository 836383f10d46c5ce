package cluster

import (
	"errors"
	"io/fs"
	"path"
	"sync/atomic"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// certHolder holds the key and certificate that this node presents to its peers.
type certHolder struct {
	identity atomic.Pointer[pki.Identity]
}

// openLink loads the membership and opens the cluster port, if one is configured.
func (n *Node) openLink() error {
	n.loadPeers()
	n.loadPeerLogs()
	n.loadMembers(n.fsm.machine.Applied())
	if n.opts.Listen == "" {
		if n.identity.Joined {
			return datadir.NoClusterPortError()
		}
		return nil
	}
	id, err := n.loadCert()
	if err != nil {
		return err
	}
	n.certs.identity.Store(id)
	n.link, err = link.Open(n.host, link.Options{
		Listen: n.opts.Listen, Version: n.opts.Version, Protocol: machine.ProtocolVersion,
		Identity: n.certs.identity.Load, Authorize: n.authorizePeer, IsMember: n.isMember,
		Address: n.address, RPCHandler: n.handler(), Join: n.handleJoin, IsKnownToken: n.isKnownToken, Wall: n.opts.Wall, Log: n.log, Registry: n.opts.Registry,
	})
	return err
}

// loadCert loads the node's key and certificate. It creates them if the file is missing, as it is on a node that
// has so far run standalone.
func (n *members) loadCert() (*pki.Identity, error) {
	id, err := datadir.LoadCertificate(n.host, n.opts.Dir, n.identity)
	if errors.Is(err, fs.ErrNotExist) {
		return n.createCert()
	}
	return id, err
}

func (n *members) createCert() (*pki.Identity, error) {
	ca, err := n.loadCA()
	if err != nil {
		return nil, err
	}
	random := host.RandReader(n.host.Rand("cluster-keys"))
	key, err := pki.NewKey(random)
	if err != nil {
		return nil, err
	}
	csr, err := pki.NewCSR(key, n.identity.Cluster, n.opts.Node)
	if err != nil {
		return nil, err
	}
	cert, err := ca.Sign(random, csr, n.opts.Node, n.opts.Wall())
	if err != nil {
		return nil, err
	}
	id, err := pki.NewIdentity(key, cert, ca.Cert)
	if err != nil {
		return nil, err
	}
	return id, datadir.WriteCertificate(n.host, n.opts.Dir, id)
}

// loadCA returns the cluster CA from the state store or, if it has not been replicated yet, from its file. If
// neither exists, it creates a CA and saves it to the file before any use.
func (n *members) loadCA() (*pki.Authority, error) {
	data, ok, err := n.Membership().Authority()
	if err != nil {
		return nil, err
	}
	if ok {
		return pki.ParseAuthority(data, n.identity.Cluster)
	}
	if n.identity.Joined {
		return nil, mail.Failf(mail.Broken, "data directory %s lacks %s; restore it from a backup of this node, or remove the node (bsmtpd cluster remove %s), "+
			"move this directory aside and join again", n.opts.Dir, datadir.CertificateName, n.opts.Node)
	}
	name := path.Join(n.opts.Dir, datadir.AuthorityName)
	data, err = host.ReadFile(n.host.FS, name, pki.MaxPEM)
	if err == nil {
		return pki.ParseAuthority(data, n.identity.Cluster)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	ca, err := pki.NewAuthority(host.RandReader(n.host.Rand("cluster-authority")), n.identity.Cluster, n.opts.Wall())
	if err != nil {
		return nil, err
	}
	if data, err = ca.MarshalPEM(); err != nil {
		return nil, err
	}
	return ca, datadir.WriteSecret(n.host.FS, name, data)
}
