package quickstart

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/server/pickup/maildrop"
)

// result is what the command reports. It is the output of -o json.
type result struct {
	Node     string   `json:"node"`
	Config   string   `json:"config"`
	Data     string   `json:"data"`
	Operator *login   `json:"operator,omitempty"`
	Mailbox  *login   `json:"postmaster,omitempty"`
	Records  []record `json:"records"`
	TLSA     []record `json:"tlsa,omitempty"` // optional, unlike Records
	Ports    []port   `json:"ports"`

	Quota         int64 `json:"default_quota"` // bytes
	QuotaFiltered int64 `json:"default_quota_filtered"`

	Token        string    `json:"token,omitempty"` // the value for --join
	TokenExpires time.Time `json:"token_expires,omitzero"`
	Join         []string  `json:"join,omitempty"` // the commands for the other nodes

	Next     string   `json:"next"`
	Warnings []string `json:"warnings,omitempty"`

	dkim     []dnsrecords.Record
	zone     string // Records in zone file format
	tlsaZone string // the same for TLSA
}

type login struct {
	Name     string `json:"name"`
	Password string `json:"password,omitempty"` // empty if the login already existed
}

type record struct {
	Name  string `json:"name"`
	Type  string `json:"type"`
	Value string `json:"value"`
}

type port struct {
	Port    string `json:"port"` // such as 25/tcp
	Service string `json:"service"`
	From    string `json:"from"`
}

// describe completes the result from the configuration.
func (r *run) describe(ctx context.Context, c *config.Config) {
	res := &r.result
	res.Node, res.Config, res.Data, res.Next = c.Node.Name, r.configFile, c.Node.DataDir, r.startCommand()
	res.Quota = int64(c.Quota.Default)
	res.QuotaFiltered = int64(c.Quota.Filtered)
	if r.serving {
		res.Next = r.clientCommand("status --all")
	}
	provider := dnsrecords.Provider{Hostname: r.hostname, Addrs: r.addresses(ctx, c).public()}
	if r.invitation == nil { // the first node's records cover the domains
		provider.Domains, provider.MXHosts, provider.Postmaster, provider.DKIM = c.Node.ProviderDomains, c.API.MXHosts, mail.Address(c.SMTPD.Postmaster), res.dkim
	}
	records, clients := provider.Records(), c.MailClientSettings(r.hostname)
	for _, d := range provider.Domains {
		records = append(records, clients.Records(d)...)
	}
	for _, rec := range records {
		res.Records = append(res.Records, record{rec.Name, rec.Type, rec.Value})
		res.zone += rec.ZoneEntry()
	}
	r.describeTLSA(c)
	for _, l := range listeners(c) {
		for _, address := range l.addresses {
			host, number, _ := net.SplitHostPort(address)
			p := port{number + "/" + l.protocol, l.service, l.clients}
			if ip, err := netip.ParseAddr(host); (err != nil || !ip.IsLoopback()) && !slices.Contains(res.Ports, p) {
				res.Ports = append(res.Ports, p)
			}
		}
	}
	if c.SMTPD.TLSCert == r.selfSignedFile() {
		r.warn("the certificate is self-signed, so mail clients and browsers will warn about it; see doc/howto/tls.md")
	}
	r.warnOfSources(c, r.addresses(ctx, c))
}

func (r *run) startCommand() string {
	if r.forService {
		return "systemctl restart bsmtpd"
	}
	return "bsmtpd serve --config " + output.ShellQuote(r.configFile)
}

// clientCommand returns a command line that reaches this server.
func (r *run) clientCommand(args string) string {
	if r.dataDir != serviceDataDir {
		args += " --data " + output.ShellQuote(r.dataDir)
	}
	return "bsmtpd " + args
}

func (r *run) printf(format string, args ...any) { fmt.Fprintf(r.app.Out, format, args...) }

func (r *run) print(c *config.Config) error {
	res := &r.result
	if r.app.JSON() {
		return r.app.PrintJSON(res)
	}
	r.printSummary(c)
	r.printLogins()
	r.printf("\nDNS records to publish:\n\n%s\n", res.zone)
	r.printf("The owner of the IP address sets the PTR record.\n")
	if r.invitation == nil {
		for _, domain := range c.Node.ProviderDomains {
			r.printf("If another server handles the mail for %s, keep its MX records. Merge any existing SPF and DMARC records.\n", domain)
		}
	}
	if res.tlsaZone != "" {
		r.printf("\nDANE is optional, and needs DNSSEC. To use it, back up the keys in %s/acme, and publish both:\n\n%s",
			output.Sanitize(c.Node.DataDir), res.tlsaZone)
	}
	r.printf("\nPorts to open in the firewall:\n\n")
	for _, p := range res.Ports {
		r.printf("  %-10s %-18s from %s\n", p.Port, p.Service, p.From)
	}
	r.printFreeRADIUS(c)
	if len(res.Warnings) > 0 {
		r.printf("\n")
	}
	for _, w := range res.Warnings {
		r.printf("Warning: %s.\n", w)
	}
	switch {
	case r.serving:
		r.printf("\nThe server is running. To check its setup, run:\n\n  %s\n", res.Next)
	case c.ACME.Enabled():
		r.printf("\nNext, once %s resolves to this machine and the ports are open, start the server:\n\n  %s\n", r.hostname, res.Next)
	default:
		r.printf("\nNext, start the server:\n\n  %s\n", res.Next)
	}
	if len(res.Join) > 0 {
		r.printf("\nThen install bsmtpd on each other node, and run its command there as root.\nThe token is a secret, and expires at %s.\n", output.Timestamp(res.TokenExpires))
		for _, command := range res.Join {
			r.printf("\n  %s\n", command)
		}
	}
	if !r.serving {
		r.printf("\nAfterward, \"%s\" checks the DNS records and the certificate.\n", r.clientCommand("status --all"))
	}
	return nil
}

func (r *run) printSummary(c *config.Config) {
	r.printf("%s is set up as node %s", r.hostname, c.Node.Name)
	if r.invitation != nil {
		r.printf(" of cluster %s", r.invitation.cluster)
	}
	r.printf(".\n\n")
	certificate := c.SMTPD.TLSCert
	if certificate == "" {
		certificate = "from " + c.ACME.Directory
	}
	for _, line := range [][2]string{
		{"Configuration", r.configFile}, {"Data", c.Node.DataDir}, {"Certificate", certificate}, {"Portal", cmp.Or(c.Portal.URL, "no URL set")},
		{"Source IPs", cmp.Or(strings.Join(sourceIPs(c), ", "), "not set")}, {"sendmail", sendmailState(c.Relay.Pickup.Dir)},
		{"Rspamd", cmp.Or(c.Filter.Rspamd.Address, "not found (optional)")}, {"clamd", cmp.Or(c.Filter.Clamd.Address, "not found (optional)")},
	} {
		r.printf("  %-14s %s\n", line[0], output.Sanitize(line[1]))
	}
	if r.stoppedService {
		r.printf("  %-14s %s\n", "Service", "stopped for the setup")
	}
}

// sendmailState says what the sendmail command needs to reach a server with the given pickup directory.
func sendmailState(dir string) string {
	switch dir {
	case "":
		return "disabled; see relay.pickup.dir in doc/howto/relay.md"
	case maildrop.DefaultDir:
		return "enabled"
	}
	return "enabled with BSMTPD_RELAY_PICKUP_DIR=" + output.ShellQuote(dir)
}

// printLogins prints the operator's and the postmaster's logins, if there are any.
func (r *run) printLogins() {
	res := &r.result
	if res.Operator == nil && res.Mailbox == nil {
		return
	}
	if r.app.JSON() {
		r.app.PrintJSON(res)
		return
	}
	r.printf("\nLogins (new passwords are shown only once):\n\n")
	show := func(purpose string, l *login, reset string) {
		switch {
		case l == nil:
		case l.Password != "":
			r.printf("  %-14s %-12s %s\n", purpose, l.Name, l.Password)
		default:
			r.printf("  %-14s %-12s exists; for a new password, run: %s\n", purpose, l.Name, r.clientCommand(fmt.Sprintf(reset, l.Name)))
		}
	}
	show("Operator", res.Operator, "user set %s --generate")
	show("Mailbox", res.Mailbox, "account password %s --generate")
}

// printFreeRADIUS prints this node's part of deploy/freeradius/sites-available/bsmtpd-stream.
func (r *run) printFreeRADIUS(c *config.Config) {
	radius := c.Login.Radius
	address, port, err := net.SplitHostPort(radius.Listen)
	if err != nil || len(radius.Clients) == 0 {
		return
	}
	ip, err := netip.ParseAddr(address)
	if err != nil || ip.IsUnspecified() {
		address = r.hostname
	}
	name := "bsmtpd"
	if r.invitation != nil && !ip.IsLoopback() { // one FreeRADIUS sends to all nodes
		name += "-" + c.Node.Name
	}
	secret := radius.Clients[len(radius.Clients)-1].Secret
	r.printf("\nFreeRADIUS (see /usr/share/doc/bsmtpd/doc/howto/radius.md), in sites-available/bsmtpd-stream:\n\n")
	r.printf("  home_server %s {\n  \ttype = acct\n  \tipaddr = %s\n  \tport = %s\n  \tsecret = '%s'\n", name, address, port,
		strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(output.Sanitize(secret)))
	r.printf("  \tresponse_window = 6\n  \tzombie_period = 20\n  \tstatus_check = status-server\n  \tcheck_interval = 6\n  \tnum_answers_to_alive = 1\n  }\n")
	if ip.IsLoopback() {
		r.printf("\nOnly this machine can send accounting. For others, change login.radius.listen and login.radius.clients.\n")
	} else if r.invitation != nil {
		r.printf("\nAlso add \"home_server = %s\" to home_server_pool bsmtpd.\n", name)
	}
}
