package diagnose

import (
	"context"
	"fmt"
	"net"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Reached is where customers find the relay, each as HOST:PORT; nothing: they cannot.
type Reached struct {
	Relay []string // takes their mail
	ODMR  []string // hands it out by ATRN
}

// relaying is what the settings for sending are made of.
type relaying struct {
	host, port string
	servers    []string // of the customer, that are known by their address
	user       string   // by which another one logs in
}

// relayingOf finds out how a customer sends.
func (h *AdviceHandler) relayingOf(login mail.Login, at string) (r relaying, err error) {
	r.host, r.port, _ = net.SplitHostPort(at)
	r.user = string(login)
	for one := range h.Node.Relay().Servers(login, &err) {
		switch {
		case one.Address().IsValid():
			r.servers = append(r.servers, one.Name)
		case r.user == string(login):
			r.user = one.Client().String()
		}
	}
	return r, err
}

// writeRelay tells how the customer sends through us, and how he asks for his mail.
func (a *advising) writeRelay(ctx context.Context, h *AdviceHandler, login mail.Login, domains []directory.Domain, dns bool) error {
	at := h.Reached()
	var names []string
	for _, d := range pushedOf(domains) {
		names = append(names, string(d.Name))
	}
	var collect []string
	var how []wire.Snippet
	if len(at.Relay) > 0 {
		r, err := h.relayingOf(login, at.Relay[0])
		if err != nil && mail.KindOf(err) != mail.Broken {
			return err
		}
		about := "relay-login"
		if len(r.servers) > 0 {
			about = "relay-known"
		}
		a.also("{relay}", strings.Join(at.Relay, ", "), "{servers}", strings.Join(r.servers, ", "), "{user}", r.user)
		if dns {
			if records := h.sendingRecords(ctx, domains); len(records) > 0 {
				a.section("records", []string{"records", "records-spf"}, records)
			}
		}
		a.section("relay", []string{"relay", about}, a.of(r.snippets(), "postfix", "exim", "exchange", "sendmail", "microsoft365"))
		if len(names) > 0 {
			collect = append(collect, "collect-etrn")
			how = append(how, wire.Snippet{For: "fetchmail, which asks by ETRN", Text: fmt.Sprintf("# .fetchmailrc\npoll %s protocol ETRN service %s fetchdomains %s\n", r.host, r.port, strings.Join(names, " "))})
		}
	}
	if len(at.ODMR) > 0 && len(names) > 0 {
		a.also("{odmr}", strings.Join(at.ODMR, ", "))
		collect = append(collect, "collect-odmr", "collect-clear")
		how = append(how, odmrSnippets(at.ODMR[0], login, names)...)
	}
	if len(collect) > 0 {
		a.section("collect", collect, how)
	}
	return nil
}

// also fills in more names.
func (a *advising) also(pairs ...string) {
	for name, text := range a.texts {
		a.texts[name] = strings.NewReplacer(pairs...).Replace(text)
	}
}

// snippets are the settings of mail servers that send all mail for the world through us.
func (r relaying) snippets() []wire.Snippet {
	fill := strings.NewReplacer("{host}", r.host, "{port}", r.port, "{user}", r.user)
	of := relayByLogin
	if len(r.servers) > 0 {
		of = relayByAddress
	}
	out := []wire.Snippet{{For: "microsoft365", Text: "# Microsoft 365 cannot authenticate to a smarthost, and all its tenants share the same IP addresses,\n# so we cannot identify your mail. Let Microsoft 365 deliver outbound mail directly.\n"}}
	for _, s := range of {
		out = append(out, wire.Snippet{For: s.For, Text: fill.Replace(s.Text)})
	}
	return out
}

var relayByAddress = []wire.Snippet{
	{For: "postfix", Text: "# /etc/postfix/main.cf\nrelayhost = [{host}]:{port}\nsmtp_tls_security_level = may\n"},
	{For: "exim", Text: "# add as the first router\nprovider:\n  driver = manualroute\n  domains = ! +local_domains\n  transport = provider_smtp\n  route_list = * {host}::{port}\n  no_more\n" +
		"# in the transports section\nprovider_smtp:\n  driver = smtp\n"},
	{For: "exchange", Text: "# Exchange Management Shell\nNew-SendConnector -Name \"Provider\" -Usage Custom -AddressSpaces \"*\" -DNSRoutingEnabled $false -SmartHosts {host} -SmartHostAuthMechanism None\nSet-SendConnector \"Provider\" -Port {port}\n"},
	{For: "sendmail", Text: "dnl # /etc/mail/sendmail.mc\ndefine(`SMART_HOST', `[{host}]')dnl\ndefine(`RELAY_MAILER_ARGS', `TCP $h {port}')dnl\n"},
}

// relayByLogin has SECRET where the customer puts his.
var relayByLogin = []wire.Snippet{
	{For: "postfix", Text: "# /etc/postfix/main.cf\nrelayhost = [{host}]:{port}\nsmtp_tls_security_level = encrypt\nsmtp_sasl_auth_enable = yes\nsmtp_sasl_security_options = noanonymous\nsmtp_sasl_password_maps = hash:/etc/postfix/provider\n" +
		"# required for authentication on Debian and Ubuntu: apt install libsasl2-modules\n" +
		"# /etc/postfix/provider, readable only by root; then run: postmap /etc/postfix/provider\n[{host}]:{port} {user}:SECRET\n"},
	{For: "exim", Text: "# add as the first router\nprovider:\n  driver = manualroute\n  domains = ! +local_domains\n  transport = provider_smtp\n  route_list = * {host}::{port}\n  no_more\n" +
		"# in the transports section\nprovider_smtp:\n  driver = smtp\n  hosts_require_tls = *\n  hosts_require_auth = *\n" +
		"# in the authenticators section\nprovider_login:\n  driver = plaintext\n  public_name = PLAIN\n  client_send = ^{user}^SECRET\n"},
	{For: "exchange", Text: "# Exchange Management Shell; when prompted, enter {user} and the password\nNew-SendConnector -Name \"Provider\" -Usage Custom -AddressSpaces \"*\" -DNSRoutingEnabled $false -SmartHosts {host} -SmartHostAuthMechanism BasicAuthRequireTLS -AuthenticationCredential (Get-Credential)\nSet-SendConnector \"Provider\" -Port {port}\n"},
	{For: "sendmail", Text: "dnl # /etc/mail/sendmail.mc\ndefine(`SMART_HOST', `[{host}]')dnl\ndefine(`RELAY_MAILER_ARGS', `TCP $h {port}')dnl\nFEATURE(`authinfo', `hash /etc/mail/authinfo')dnl\n" +
		"# /etc/mail/authinfo, readable only by root; then run: makemap hash /etc/mail/authinfo < /etc/mail/authinfo\nAuthInfo:{host} \"U:{user}\" \"I:{user}\" \"P:SECRET\" \"M:PLAIN\"\n"},
}

// odmrSnippets are for programs that collect mail by ATRN. Debian's list of services has no name for
// the port, and Exim's manual another one.
func odmrSnippets(at string, login mail.Login, domains []string) []wire.Snippet {
	host, port, _ := net.SplitHostPort(at)
	return []wire.Snippet{
		{For: "fetchmail, which collects it by ATRN", Text: fmt.Sprintf("# .fetchmailrc, readable only by its owner\npoll %s protocol ODMR service %s username %s password SECRET fetchdomains %s smtphost localhost\n", host, port, login, strings.Join(domains, ","))},
		{For: "exim 4.99 or newer, likewise", Text: fmt.Sprintf("# add as the first router\ncollect:\n  driver = manualroute\n  condition = ${if def:atrn_host}\n  route_data = <;$atrn_host\n  self = send\n  transport = collect_smtp\n"+
			"# in the transports section\ncollect_smtp:\n  driver = smtp\n  port = %s\n  hosts_require_auth = *\n  hosts_require_tls = *\n  command_timeout = 10m\n"+
			"# in the authenticators section\ncollect_login:\n  driver = plaintext\n  public_name = PLAIN\n  client_send = ^%s^SECRET\n"+
			"# run every ten minutes\nexim -atrn %s '%s'\n", port, login, host, strings.Join(domains, ","))},
	}
}
