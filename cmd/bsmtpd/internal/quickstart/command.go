// Package quickstart implements "bsmtpd quickstart", which turns a new installation into a configured server or into
// a further node of a cluster.
//
// The configuration file is the last thing that the first node's setup writes. Every earlier step keeps what already
// exists, so an interrupted run can be repeated.
package quickstart

import (
	"cmp"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// Where the package's systemd unit runs the server.
const (
	serviceUnit    = "bsmtpd.service"
	serviceConfig  = "/etc/bsmtpd/bsmtpd.yaml"
	serviceDataDir = "/var/lib/bsmtpd/data"
)

// flags holds the flags of the command as they were given.
type flags struct {
	postmaster, domain, join, config string
	cluster, ips, radiusClients      []string
	overrides                        []string
	acceptTerms                      bool
	acmeDirectory, acmeCA            string
	tlsCert, tlsKey                  string
}

// Command returns "bsmtpd quickstart".
func Command(a *cli.App) *cobra.Command {
	var f flags
	c := &cobra.Command{
		Use:   "quickstart HOSTNAME",
		Short: "Set up a new server or cluster node",
		Long: `Set up this machine as the mail server HOSTNAME, on the standard ports. The command writes
the configuration and the secrets, and creates an operator, the postmaster's mailbox and a
DKIM key. It uses a local Rspamd and clamd if they are running. It then prints the DNS
records, the firewall ports, the FreeRADIUS settings and the next command.

Without --postmaster or --join, it asks questions on a terminal.

For TLS, use --accept-terms (Let's Encrypt), --acme-directory (another CA), or --tls-cert
and --tls-key. Otherwise the server gets a self-signed certificate.

For a cluster, name the other nodes with --cluster. The output then includes the command to
run on each of them. A joining node receives the domains, the ACME settings and the RADIUS
secret from the cluster.

Existing settings, secrets, accounts and mail are never overwritten. A configuration file
that has only comments is replaced. If bsmtpd.service is running with such a file, it is
stopped. You can repeat the command after an interruption, or to print the output again
with a new join token. It then uses the configuration file as it is, including your edits.`,
		Example: `  bsmtpd quickstart mx1.example.net --postmaster postmaster@example.net --accept-terms
  bsmtpd quickstart mx1.example.net --cluster mx2.example.net,mx3.example.net
  bsmtpd quickstart mx2.example.net --join TOKEN@mx1.example.net:2600`,
		Args: cli.ExactArgs("HOSTNAME"),
		RunE: func(c *cobra.Command, args []string) error {
			if c.Flags().Changed("join") && f.join == "" {
				return cli.Usagef("--join: the token is empty")
			}
			o, err := f.options(a, args[0])
			if err != nil {
				return err
			}
			r := &run{app: a, options: o}
			return r.execute(c.Context())
		},
	}
	s := c.Flags()
	s.StringVar(&f.postmaster, "postmaster", "", "address for operator notifications and abuse reports; its mailbox is created on this server")
	s.StringVar(&f.domain, "domain", "", "the provider's mail domain, if HOSTNAME is not in it (default: the postmaster's domain)")
	s.StringSliceVar(&f.cluster, "cluster", nil, "hostnames of the other nodes of a new cluster, separated by commas")
	s.StringVar(&f.join, "join", "", "join a cluster: TOKEN@HOST[:PORT] with the address of a member, or - to read that from standard input")
	s.BoolVar(&f.acceptTerms, "accept-terms", false, "get certificates from Let's Encrypt, and accept its terms of service")
	s.StringVar(&f.acmeDirectory, "acme-directory", "", "get certificates from the ACME CA with this directory URL, and accept its terms of service")
	s.StringVar(&f.acmeCA, "acme-ca", "", "PEM file of root certificates to trust for --acme-directory")
	s.StringVar(&f.tlsCert, "tls-cert", "", "existing PEM certificate chain to use instead of ACME")
	s.StringVar(&f.tlsKey, "tls-key", "", "PEM private key for --tls-cert")
	s.StringSliceVar(&f.radiusClients, "radius-client", nil, "addresses or networks that send RADIUS accounting, besides localhost")
	s.StringSliceVar(&f.ips, "ip", nil, "public IP addresses for the DNS records and as source IPs (default: detected)")
	s.StringArrayVar(&f.overrides, "set", nil, "further setting to write, as key=value")
	s.StringVar(&f.config, "config", cmp.Or(a.Getenv("BSMTPD_CONFIG"), serviceConfig), "configuration file to write; secrets go in the same directory")
	s.StringVar(&a.DataDir, "data", "", "data directory (default "+serviceDataDir+", or \"data\" next to another configuration file)")
	a.AddOutputFlag(c)
	return c
}
