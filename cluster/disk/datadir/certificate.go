package datadir

import (
	"cmp"
	"fmt"
	"path"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Files of a data directory that hold TLS keys.
const (
	CertificateName = "node.pem" // the node's key and certificate: pki.Identity
	AuthorityName   = "ca.pem"   // the CA of a new cluster, until it is in the replicated state
)

// LoadCertificate reads the node's key and certificate, which must belong to id. The error matches fs.ErrNotExist if
// there are none.
func LoadCertificate(h host.Host, dir string, id Identity) (*pki.Identity, error) {
	name := path.Join(dir, CertificateName)
	data, err := host.ReadFile(h.FS, name, pki.MaxPEM)
	if err != nil {
		return nil, err
	}
	cert, err := pki.ParseIdentity(data)
	if err != nil {
		return nil, mail.Failf(mail.Broken, "%s is damaged (%v); restore it from a backup of this node, or remove the node (bsmtpd cluster remove %s), move its "+
			"data directory aside and join again", name, err, id.Node)
	}
	if cert.Node != id.Node || cert.Cluster != id.Cluster {
		return nil, mail.Failf(mail.Denied, "%s belongs to node %s of cluster %s, but this is node %s of cluster %s; the data directory mixes files from two nodes", name, cert.Node, cert.Cluster, id.Node, id.Cluster)
	}
	return cert, nil
}

// WriteCertificate stores the node's key and certificate.
func WriteCertificate(h host.Host, dir string, id *pki.Identity) error {
	data, err := id.MarshalPEM()
	if err != nil {
		return err
	}
	return WriteSecret(h.FS, path.Join(dir, CertificateName), data)
}

// WriteSecret is like host.WriteFile, but restricts the file to its owner before writing any data.
func WriteSecret(fsys host.FS, name string, data []byte) error {
	tmp := name + ".tmp"
	f, err := fsys.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	err = fsys.Chmod(tmp, 0o600)
	if err == nil {
		_, err = f.Write(append([]byte(nil), data...))
	}
	if err == nil {
		err = f.Sync()
	}
	err = cmp.Or(err, f.Close())
	if err == nil {
		err = fsys.Rename(tmp, name)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return host.SyncDir(fsys, fsys.PathDir(name))
}
