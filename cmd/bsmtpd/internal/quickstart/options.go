package quickstart

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/publicsuffix"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host/setup"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

const (
	clusterPort    = "2600"
	maxOtherNodes  = 63
	maxAnswerBytes = 64 << 10 // for all answers together
)

// options holds the validated flags and answers. Paths are absolute.
type options struct {
	hostname   string
	postmaster mail.Address // empty on a joining node
	otherNodes []string     // hostnames from --cluster
	invitation *invitation  // nil on the first node

	configFile, dataDir string
	forService          bool // the systemd unit uses configFile

	acmeDirectory, acmeCA string
	tlsCert, tlsKey       string

	ips           []netip.Addr
	radiusClients []string
	overrides     map[string]string
}

// invitation is the value of --join.
type invitation struct {
	token, cluster string
	member         string // HOST:PORT
}

func (f flags) options(a *cli.App, hostname string) (o options, err error) {
	if o.hostname, err = parseHostname(hostname); err != nil {
		return o, err
	}
	if err := f.resolvePaths(a, &o); err != nil {
		return o, err
	}
	if f.join != "" {
		err = f.parseJoin(a, &o)
	} else {
		err = f.parseFirstNode(a, &o)
	}
	if err != nil {
		return o, err
	}
	switch o.acmeDirectory = f.acmeDirectory; {
	case (f.tlsCert == "") != (f.tlsKey == ""):
		return o, cli.Usagef("--tls-cert and --tls-key must be given together")
	case f.tlsCert != "" && (f.acceptTerms || f.acmeDirectory != ""):
		return o, cli.Usagef("--tls-cert cannot be combined with --accept-terms or --acme-directory")
	case f.acmeCA != "" && f.acmeDirectory == "":
		return o, cli.Usagef("--acme-ca requires --acme-directory")
	case f.acceptTerms:
		o.acmeDirectory = cmp.Or(f.acmeDirectory, config.LetsEncrypt)
	}
	for _, text := range f.ips {
		ip, err := netip.ParseAddr(strings.TrimSpace(text))
		if err != nil {
			return o, cli.Usagef("--ip %s: expected an IP address", text)
		}
		o.ips = append(o.ips, ip)
	}
	o.overrides = map[string]string{}
	for _, s := range f.overrides {
		key, value, ok := strings.Cut(s, "=")
		switch {
		case !ok:
			return o, cli.Usagef("--set %s: expected key=value, for example --set node.cluster.site=amsterdam", s)
		case slices.Contains([]string{"node.hostname", "node.data_dir", "smtpd.postmaster"}, key):
			return o, cli.Usagef("--set %s: use HOSTNAME, --data and --postmaster for these settings", key)
		}
		o.overrides[key] = value
	}
	return o, nil
}

func (f *flags) resolvePaths(a *cli.App, o *options) (err error) {
	if f.config == "" {
		return cli.Usagef("--config: specify a file")
	}
	absolute := func(name string) string {
		if name != "" && err == nil {
			name, err = setup.Abs(name)
		}
		return name
	}
	o.configFile = absolute(f.config)
	o.forService = o.configFile == serviceConfig
	defaultDataDir := filepath.Join(filepath.Dir(o.configFile), "data")
	if o.forService {
		defaultDataDir = serviceDataDir
	}
	o.dataDir = absolute(cmp.Or(a.DataDir, a.Getenv(cli.EnvData), defaultDataDir))
	o.tlsCert, o.tlsKey, o.acmeCA = absolute(f.tlsCert), absolute(f.tlsKey), absolute(f.acmeCA)
	return err
}

func parseHostname(text string) (string, error) {
	text = strings.TrimSuffix(strings.TrimSpace(text), ".")
	if _, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil || strings.HasPrefix(text, "[") {
		return "", cli.Usagef("%s is an IP address; specify a hostname, such as mx1.example.net", text)
	}
	name, err := cli.ParseDomain(text)
	if err == nil && !strings.Contains(string(name), ".") {
		err = cli.Usagef("hostname %q is not fully qualified; specify a name such as %s.example.net", text, name)
	}
	return string(name), err
}

func (f *flags) parseJoin(a *cli.App, o *options) (err error) {
	if f.postmaster != "" || f.domain != "" || len(f.cluster) > 0 || len(f.radiusClients) > 0 {
		a.Note("warning: with --join, the cluster's settings replace --postmaster, --domain, --cluster and --radius-client")
	}
	text := f.join
	if text == "-" {
		if text, err = a.ReadTokenLine(); err != nil {
			return err
		}
	}
	o.invitation, err = parseInvitation(text)
	return err
}

// parseInvitation parses TOKEN@HOST[:PORT]. Its errors never include the token.
func parseInvitation(text string) (*invitation, error) {
	secret, member, _ := strings.Cut(strings.TrimSpace(text), "@")
	token, err := node.ParseJoinToken(secret)
	if err != nil {
		return nil, cli.Usagef("--join: %v", err)
	}
	if member == "" {
		return nil, cli.Usagef("--join: append the address of a member to the token, as in TOKEN@mx1.example.net:%s", clusterPort)
	}
	host, port, err := net.SplitHostPort(member)
	if err != nil {
		host, port = strings.Trim(member, "[]"), clusterPort
	}
	_, notAddr := netip.ParseAddr(host)
	_, notName := mail.ParseDomain(strings.TrimSuffix(host, "."))
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || notAddr != nil && (notName != nil || strings.HasPrefix(host, "[")) {
		return nil, cli.Usagef("--join: the text after @ is not a member's HOST:PORT")
	}
	return &invitation{token: secret, cluster: token.Cluster, member: net.JoinHostPort(host, port)}, nil
}

func (f *flags) parseFirstNode(a *cli.App, o *options) error {
	if f.postmaster == "" {
		suggestion := "postmaster@" + cmp.Or(f.domain, parentDomain(o.hostname))
		if !output.IsTerminal(a.In) {
			return cli.Usagef("cannot ask questions without a terminal; use --postmaster %s for the first node, or --join TOKEN for a further node", suggestion)
		}
		if err := f.ask(a, suggestion); err != nil {
			return err
		}
	}
	var err error
	if o.postmaster, err = parsePostmaster(f.postmaster, f.domain, o.hostname); err != nil {
		return err
	}
	for text := range strings.FieldsSeq(strings.Join(f.cluster, " ")) {
		name, err := parseHostname(text)
		if err != nil {
			return cli.Usagef("--cluster: %v", err)
		}
		if len(o.otherNodes) == maxOtherNodes {
			return cli.Usagef("--cluster: a cluster has at most %d nodes", maxOtherNodes+1)
		}
		if name != o.hostname && !slices.Contains(o.otherNodes, name) {
			o.otherNodes = append(o.otherNodes, name)
		}
	}
	if len(f.cluster) > 0 && len(o.otherNodes) == 0 {
		return cli.Usagef("--cluster: name the other nodes, such as mx2.example.net,mx3.example.net")
	}
	for text := range strings.FieldsSeq(strings.Join(f.radiusClients, " ")) {
		if _, err := mail.ParseNetworks([]string{text}); err != nil {
			return cli.Usagef("--radius-client %s: expected an IP address or network, such as 192.0.2.0/24", text)
		}
		if text != localhost && !slices.Contains(o.radiusClients, text) {
			o.radiusClients = append(o.radiusClients, text)
		}
	}
	return nil
}

// parentDomain returns hostname without its first label, unless that leaves a public suffix such as co.uk.
func parentDomain(hostname string) string {
	_, parent, _ := strings.Cut(hostname, ".")
	if suffix, _ := publicsuffix.PublicSuffix(hostname); parent == suffix {
		return hostname
	}
	return parent
}

// parsePostmaster returns the postmaster's address, whose domain becomes the provider's domain. A domain that does
// not contain the hostname must be confirmed, because the server would otherwise capture all mail for, say, gmail.com.
func parsePostmaster(text, domain, hostname string) (mail.Address, error) {
	address, err := mail.ParseAddress(idn.AddressToASCII(strings.TrimSuffix(strings.Trim(cli.BareAddress(text), "<>"), ".")))
	if err != nil || !strings.Contains(string(address), "@") {
		return "", cli.Usagef("--postmaster %s: expected an email address, such as postmaster@%s", text, parentDomain(hostname))
	}
	login, err := mail.ParseLogin(address.Local())
	if err != nil {
		return "", cli.Usagef("--postmaster %s: the local part becomes an account's login or alias: %v", text, err)
	}
	own, err := parseHostname(string(address.Domain()))
	if err != nil {
		return "", cli.Usagef("--postmaster: %v", err)
	}
	if domain != "" {
		if domain, err = parseHostname(domain); err != nil {
			return "", cli.Usagef("--domain: %v", err)
		}
		if domain != own {
			return "", cli.Usagef("--postmaster %s: the mailbox is on this server, so use an address at %s", text, domain)
		}
	} else if !strings.HasSuffix("."+hostname, "."+own) {
		return "", cli.Usagef("--postmaster %s: the mailbox is on this server, so use an address such as postmaster@%s; "+
			"or, if this server is to receive all mail for %s, add --domain %[3]s", text, parentDomain(hostname), own)
	}
	return mail.Address(string(login) + "@" + own), nil
}

// ask fills in the flags that were not given with answers from the terminal.
func (f *flags) ask(a *cli.App, suggestion string) (err error) {
	in := bufio.NewReader(io.LimitReader(a.In, maxAnswerBytes))
	answer := func(question string) string {
		if err != nil {
			return ""
		}
		fmt.Fprint(a.Err, question)
		lines := make(chan string, 1)
		go func() { line, _ := in.ReadString('\n'); lines <- line }()
		select {
		case line := <-lines:
			if line != "" {
				return strings.TrimSpace(line)
			}
		case <-a.Interrupted:
		}
		err = a.NoMatch("\ncanceled; nothing was changed")
		return ""
	}
	list := func(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }
	f.postmaster = cmp.Or(answer("Postmaster address, for a mailbox on this server ["+suggestion+"]: "), suggestion)
	if len(f.cluster) == 0 {
		f.cluster = list(answer("Hostnames of the other cluster nodes [none]: "))
	}
	if len(f.radiusClients) == 0 {
		f.radiusClients = list(answer("Networks that send RADIUS accounting [only localhost]: "))
	}
	if !f.acceptTerms && f.acmeDirectory == "" && f.tlsCert == "" {
		reply := strings.ToLower(answer("Get certificates from Let's Encrypt, and accept its terms (https://letsencrypt.org/repository/)? [y/N] "))
		f.acceptTerms = reply == "y" || reply == "yes"
	}
	return err
}
