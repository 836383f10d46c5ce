package node

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/host"
	"bsmtpd/node/config"
	"bsmtpd/server/acme"
)

// newACME returns the manager of the node's ACME certificate.
func (n *Node) newACME() *acme.Manager {
	c, h := n.opts.Config, n.opts.Host
	return acme.New(c.ACME, acme.Deps{Host: h, Node: c.Node.Name, Hostname: n.hostname, Dir: acmeDir(h, c.Node.DataDir),
		Log: n.log, Metrics: n.reg, TLSAddrs: c.ACMETLSAddrs(),
		Wrap:  n.withAutoconfig,
		Peers: func() (*http.Client, []string) { return n.cluster.Client(), n.cluster.PeerNames() }})
}

// loadClientCerts loads the certificates that routes can present, which include that of the MX listener.
func (n *Node) loadClientCerts(c *config.Config) error {
	own, _ := host.LoadCerts(n.opts.Host.FS, n.log, c.SMTPD.TLSCert, c.SMTPD.TLSKey, host.ECDSAFiles{}) // the listener reports an error
	n.clientCerts.SetServerCert(cmp.Or(own, n.acme.Certs()))
	return n.clientCerts.Load(n.opts.Host.FS, n.log, c.Delivery.ClientCerts)
}

// apiCerts returns the ACME certificate if the API uses it, and nil otherwise.
func (n *Node) apiCerts(c *config.Config) *host.CertReloader {
	if !c.APIUsesACME() {
		return nil
	}
	return n.acme.Certs()
}

func acmeDir(h host.Host, dataDir string) string { return h.FS.PathJoin(dataDir, "acme") }

// HasACMEKey reports whether a data directory may already contain the key of an ACME certificate.
func HasACMEKey(h host.Host, dataDir string) bool { return acme.HasKey(h, acmeDir(h, dataDir)) }

// TLSARecords returns a DANE-EE record for each key of the MX listener (RFC 7672 section 3.1.1). With ACME, that
// includes the ECDSA key before it is in use. If create is set, missing ACME keys are created; the server must then
// be stopped.
func TLSARecords(h host.Host, c *config.Config, create bool) (records []dnsrecords.ProviderRecord, err error) {
	keys, err := mxPublicKeys(h, c, create)
	if err != nil {
		return nil, err
	}
	hostname := c.Node.Hostname
	if hostname == "" && h.Name != nil {
		hostname = h.Name()
	}
	for _, key := range keys {
		value := fmt.Sprintf("3 1 1 %x", sha256.Sum256(key))
		records = append(records, dnsrecords.ProviderRecord{Type: "TLSA", Name: "_25._tcp." + strings.TrimSuffix(hostname, "."), Value: value})
	}
	return records, nil
}

// mxPublicKeys returns the keys for TLSARecords, each as a DER SubjectPublicKeyInfo.
func mxPublicKeys(h host.Host, c *config.Config, create bool) ([][]byte, error) {
	certs, err := host.LoadCerts(h.FS, slog.New(slog.DiscardHandler), c.SMTPD.TLSCert, c.SMTPD.TLSKey, c.SMTPD.ECDSAFiles)
	switch {
	case err != nil:
		return nil, fmt.Errorf("smtpd.%w", err)
	case certs == nil && c.ACME.Enabled():
		return acme.PublicKeys(h, acmeDir(h, c.Node.DataDir), create)
	case certs == nil:
		return nil, errors.New("the MX listener has no certificate; set acme.directory, or smtpd.tls_cert and smtpd.tls_key")
	}
	first, second := certs.Certificates()
	keys := [][]byte{first.Leaf.RawSubjectPublicKeyInfo}
	if second != nil {
		keys = append(keys, second.Leaf.RawSubjectPublicKeyInfo)
	}
	return keys, nil
}
