package diagnose

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// ServiceAddrs lists the HOST:PORT addresses of the SMTP services for customers. An empty list means that the
// service is not available.
type ServiceAddrs struct {
	Relay []string // submission of outbound mail
	ODMR  []string // retrieval of queued mail with ATRN
}

// relayConfig holds the values for a customer's smarthost configuration.
type relayConfig struct {
	host, port string
	servers    []string // the customer's servers that are registered by IP address
	user       string   // the username with which other servers authenticate
}

// smarthostAddr returns the first of the relay's addresses that is not on port 465, or else the first. The snippets
// configure STARTTLS, which fails on a port with implicit TLS (RFC 8314 section 3.3).
func smarthostAddr(addrs []string) string {
	return addrs[max(0, slices.IndexFunc(addrs, func(a string) bool { return !strings.HasSuffix(a, ":465") }))]
}

// loadRelayConfig returns the smarthost settings for an account. The username is its first sending account, or else
// its login.
func (h *AdviceHandler) loadRelayConfig(login mail.Login, hostPort string) (r relayConfig, err error) {
	r.host, r.port, _ = net.SplitHostPort(hostPort)
	r.user = string(login)
	for server := range h.Node.Relay().Servers(login, &err) {
		switch {
		case server.Address().IsValid():
			r.servers = append(r.servers, server.Name)
		case r.user == string(login):
			r.user = server.Client().String()
		}
	}
	return r, err
}

// writeRelay adds the sections on sending mail through the provider and on requesting queued mail with ETRN or
// ATRN.
func (a *adviceBuilder) writeRelay(ctx context.Context, h *AdviceHandler, login mail.Login, domains []directory.Domain, useDNS bool) error {
	addrs := h.ServiceAddrs()
	var names []string
	for _, d := range pushedDomains(domains) {
		names = append(names, string(d.Name))
	}
	var fetchParagraphs []string
	var fetchSnippets []wire.Snippet
	if len(addrs.Relay) > 0 {
		r, err := h.loadRelayConfig(login, smarthostAddr(addrs.Relay))
		if endpoint.IsFatal(err) {
			return err
		}
		authParagraph := "relay-login"
		if len(r.servers) > 0 {
			authParagraph = "relay-known"
		}
		a.substitute("{relay}", strings.Join(addrs.Relay, ", "), "{servers}", strings.Join(r.servers, ", "), "{user}", r.user)
		var dmarc []wire.DMARCCheck
		if useDNS {
			var wg sync.WaitGroup
			wg.Go(func() { dmarc = h.checkDMARC(ctx, domains) })
			if records := h.missingSendingRecords(ctx, domains); len(records) > 0 {
				a.addSection("records", []string{"records", "records-spf"}, records)
			}
			wg.Wait()
		}
		a.writeDMARC(domains, dmarc)
		a.addSection("relay", []string{"relay", authParagraph}, a.selectSnippets(r.snippets(), "postfix", "exim", "exchange", "sendmail", "qmail", "plesk", "kopano", "microsoft365"))
		if len(names) > 0 {
			fetchParagraphs = append(fetchParagraphs, "collect-etrn")
			fetchSnippets = append(fetchSnippets, wire.Snippet{For: "fetchmail, which asks by ETRN", Text: fmt.Sprintf("# .fetchmailrc\npoll %s protocol ETRN service %s fetchdomains %s\n", r.host, r.port, strings.Join(names, " "))})
		}
	}
	if len(addrs.ODMR) > 0 && len(names) > 0 {
		a.substitute("{odmr}", strings.Join(addrs.ODMR, ", "))
		fetchParagraphs = append(fetchParagraphs, "collect-odmr")
		if a.needs("collect", "fetchmail") {
			fetchParagraphs = append(fetchParagraphs, "collect-clear")
		}
		fetchSnippets = append(fetchSnippets, odmrSnippets(addrs.ODMR[0], login, names)...)
	}
	if len(fetchParagraphs) > 0 {
		a.addSection("collect", fetchParagraphs, fetchSnippets)
	}
	return nil
}

// substitute replaces placeholders in all catalog texts. pairs alternates between placeholders and their values.
func (a *adviceBuilder) substitute(pairs ...string) {
	for name, text := range a.catalog {
		a.catalog[name] = strings.NewReplacer(pairs...).Replace(text)
	}
}

// snippets returns configuration that makes a mail server use the provider as the smarthost for all outbound mail.
func (r relayConfig) snippets() []wire.Snippet {
	replacer := strings.NewReplacer("{host}", r.host, "{port}", r.port, "{user}", r.user)
	templates := relayByAuthSnippets
	if len(r.servers) > 0 {
		templates = relayByIPSnippets
	}
	out := []wire.Snippet{{For: "microsoft365", Text: "# Microsoft 365 cannot authenticate to a smarthost, and all its tenants share the same IP addresses,\n# so we cannot identify your mail. Let Microsoft 365 deliver outbound mail directly.\n"}}
	for _, s := range templates {
		out = append(out, wire.Snippet{For: s.For, Text: replacer.Replace(s.Text)})
	}
	return out
}

// Text that several smarthost snippets share.
const (
	qmailRoute = "# /var/qmail/control/smtproutes: replace any line that starts with a colon\n:{host}:{port}\n"

	// The patches that add SMTP AUTH to qmail-remote differ in their syntax, so the advice relies on none.
	qmailNeedsIP = "# Standard qmail cannot authenticate to a smarthost. First have us register your fixed IP address,\n# or your mail will bounce. Without a fixed address, use Postfix.\n"

	pleskPostfix = "# Plesk uses Postfix or qmail; see Tools & Settings > Services Management.\n" +
		"# With Postfix, use the Postfix settings, or enter this smarthost in Plesk 18.0.64 or later:\n#   {host}:{port} (STARTTLS)"

	// The spooler has no settings for SMTP AUTH or TLS, and would also send internal mail to a smarthost.
	kopanoSpooler = "# Kopano and Zarafa send mail through a separate mail server, usually Postfix. Set the smarthost there.\n" +
		"# /etc/kopano/spooler.cfg or /etc/zarafa/spooler.cfg: keep using that server; these are the defaults\nsmtp_server = localhost\nsmtp_port = 25\n"

	postfixByIP   = "# /etc/postfix/main.cf\nrelayhost = [{host}]:{port}\nsmtp_tls_security_level = may\n"
	postfixByAuth = "# /etc/postfix/main.cf\nrelayhost = [{host}]:{port}\nsmtp_tls_security_level = encrypt\nsmtp_sasl_auth_enable = yes\nsmtp_sasl_security_options = noanonymous\nsmtp_sasl_password_maps = hash:/etc/postfix/provider\n" +
		"# required for authentication on Debian and Ubuntu: apt install libsasl2-modules\n" +
		"# /etc/postfix/provider, readable only by root; then run: postmap /etc/postfix/provider\n[{host}]:{port} {user}:SECRET\n"
)

var relayByIPSnippets = []wire.Snippet{
	{For: "postfix", Text: postfixByIP},
	{For: "exim", Text: "# add as the first router\nprovider:\n  driver = manualroute\n  domains = ! +local_domains\n  transport = provider_smtp\n  route_list = * {host}::{port}\n  no_more\n" +
		"# in the transports section\nprovider_smtp:\n  driver = smtp\n"},
	{For: "exchange", Text: "# Exchange Management Shell\nNew-SendConnector -Name \"Provider\" -Usage Custom -AddressSpaces \"*\" -DNSRoutingEnabled $false -SmartHosts {host} -SmartHostAuthMechanism None\nSet-SendConnector \"Provider\" -Port {port}\n"},
	{For: "sendmail", Text: "dnl # /etc/mail/sendmail.mc\ndefine(`SMART_HOST', `[{host}]')dnl\ndefine(`RELAY_MAILER_ARGS', `TCP $h {port}')dnl\n"},
	{For: "qmail", Text: qmailRoute},
	{For: "plesk", Text: pleskPostfix + "\n# With qmail:\n" + qmailRoute},
	{For: "kopano", Text: kopanoSpooler + postfixByIP},
}

// relayByAuthSnippets configure a smarthost with SMTP AUTH. The customer replaces SECRET with their password.
var relayByAuthSnippets = []wire.Snippet{
	{For: "postfix", Text: postfixByAuth},
	{For: "exim", Text: "# add as the first router\nprovider:\n  driver = manualroute\n  domains = ! +local_domains\n  transport = provider_smtp\n  route_list = * {host}::{port}\n  no_more\n" +
		"# in the transports section\nprovider_smtp:\n  driver = smtp\n  hosts_require_tls = *\n  hosts_require_auth = *\n" +
		"# in the authenticators section\nprovider_login:\n  driver = plaintext\n  public_name = PLAIN\n  client_send = ^{user}^SECRET\n"},
	{For: "exchange", Text: "# Exchange Management Shell; when prompted, enter {user} and the password\nNew-SendConnector -Name \"Provider\" -Usage Custom -AddressSpaces \"*\" -DNSRoutingEnabled $false -SmartHosts {host} -SmartHostAuthMechanism BasicAuthRequireTLS -AuthenticationCredential (Get-Credential)\nSet-SendConnector \"Provider\" -Port {port}\n"},
	{For: "sendmail", Text: "dnl # /etc/mail/sendmail.mc\ndefine(`SMART_HOST', `[{host}]')dnl\ndefine(`RELAY_MAILER_ARGS', `TCP $h {port}')dnl\nFEATURE(`authinfo', `hash /etc/mail/authinfo')dnl\n" +
		"# /etc/mail/authinfo, readable only by root; then run: makemap hash /etc/mail/authinfo < /etc/mail/authinfo\nAuthInfo:{host} \"U:{user}\" \"I:{user}\" \"P:SECRET\" \"M:PLAIN\"\n"},
	{For: "qmail", Text: qmailNeedsIP + qmailRoute},
	{For: "plesk", Text: pleskPostfix + ", login {user} and the password\n# With qmail:\n" + qmailNeedsIP +
		"# Deliver all queued mail before you switch to Postfix, because Plesk discards it.\n" + qmailRoute},
	{For: "kopano", Text: kopanoSpooler + postfixByAuth},
}

// odmrSnippets returns configuration for programs that fetch mail with ATRN. The port is given as a number, because
// Debian's /etc/services has no name for it and Exim's manual uses a different one.
func odmrSnippets(hostPort string, login mail.Login, domains []string) []wire.Snippet {
	host, port, _ := net.SplitHostPort(hostPort)
	return []wire.Snippet{
		{For: "fetchmail, which collects it by ATRN", Text: fmt.Sprintf("# .fetchmailrc, readable only by its owner\npoll %s protocol ODMR service %s username %s password SECRET fetchdomains %s smtphost localhost\n", host, port, login, strings.Join(domains, ","))},
		{For: "exim 4.99 or newer, likewise", Text: fmt.Sprintf("# add as the first router\ncollect:\n  driver = manualroute\n  condition = ${if def:atrn_host}\n  route_data = <;$atrn_host\n  self = send\n  transport = collect_smtp\n"+
			"# in the transports section\ncollect_smtp:\n  driver = smtp\n  port = %s\n  hosts_require_auth = *\n  hosts_require_tls = *\n  command_timeout = 10m\n"+
			"# in the authenticators section\ncollect_login:\n  driver = plaintext\n  public_name = PLAIN\n  client_send = ^%s^SECRET\n"+
			"# run every ten minutes\nexim -atrn %s '%s'\n", port, login, host, strings.Join(domains, ","))},
	}
}
