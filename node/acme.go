package node

import (
	"cmp"
	"net/http"

	"bsmtpd/host"
	"bsmtpd/node/config"
	"bsmtpd/server/acme"
)

// newACME returns the manager of the node's ACME certificate.
func (n *Node) newACME() *acme.Manager {
	c, h := n.opts.Config, n.opts.Host
	return acme.New(c.ACME, acme.Deps{Host: h, Node: c.Node.Name, Hostname: n.hostname, Dir: h.FS.PathJoin(c.Node.DataDir, "acme"), Log: n.log, Metrics: n.reg,
		TLSAddrs: c.ACMETLSAddrs(),
		Wrap:     n.withAutoconfig,
		Peers:    func() (*http.Client, []string) { return n.cluster.Client(), n.cluster.PeerNames() }})
}

// loadClientCerts loads the certificates that routes can present, which include that of the MX listener.
func (n *Node) loadClientCerts(c *config.Config) error {
	own, _ := host.LoadCerts(n.opts.Host.FS, n.log, c.SMTPD.TLSCert, c.SMTPD.TLSKey) // the listener reports an error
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
