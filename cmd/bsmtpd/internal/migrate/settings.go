package migrate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
)

// Defaults of the bsmtpd settings that a plan may have to raise.
const (
	defaultMaxMessage  = 50_000_000 // smtpd.max_message
	defaultMaxForwards = 100        // relay.max_forwards
)

// Setting is a value for bsmtpd's configuration file, which the operator must edit.
type Setting struct {
	Key    string
	Value  string // or a description of it
	Source postfix.Position
}

// planSettings lists the settings that the plan needs, and reports the parameters that nothing has read.
func (p *planner) planSettings() {
	set := func(param, key, value string) {
		p.Settings = append(p.Settings, Setting{key, value, p.cfg.Position(param)})
	}
	if hosts := p.cfg.Words("relayhost"); len(hosts) > 0 {
		p.planSmarthost(hosts, set)
	}
	p.planDelimiter(set)
	if len(p.Hosts)+len(p.Networks) > 0 {
		set("mynetworks", "relay.listen", "must include the port 25 address of smtpd.listen, if clients in mynetworks use that port")
	}
	size, _ := strconv.ParseInt(p.cfg.Value("message_size_limit"), 10, 64)
	if size == 0 {
		p.cfg.Notef(p.cfg.Position("message_size_limit"), "bsmtpd always limits the message size; see smtpd.max_message")
	}
	for _, m := range p.opts.Queue {
		size = max(size, m.Size+headerBytes)
	}
	if size > defaultMaxMessage {
		set("message_size_limit", "smtpd.max_message", fmt.Sprintf("%dMiB", size>>20+1))
	}
	if p.checkForwardCounts() > defaultMaxForwards {
		set("virtual_alias_maps", "relay.max_forwards", strconv.Itoa(relay.MaxForwards))
	}
	p.reportUnreadParameters()
}

// planDelimiter compares recipient_delimiter with the server's. A delimiter that the server lacks makes it reject
// tagged addresses. An extra one only makes it accept more.
func (p *planner) planDelimiter(set func(param, key, value string)) {
	has, wants := p.server.delimiters.Setting(), p.delimiters.Setting()
	switch {
	case strings.Trim(wants, directory.DelimiterCharacters) != "": // see unknownRecipients
	case strings.Trim(wants, has) != "":
		set("recipient_delimiter", "node.recipient_delimiter", strconv.Quote(wants))
	case strings.Trim(has, wants) != "" && len(p.Domains) > 0:
		p.cfg.Notef(p.cfg.Position("recipient_delimiter"), "node.recipient_delimiter is %q and Postfix has %q, so bsmtpd accepts more tagged addresses", has, wants)
	}
}

func (p *planner) planSmarthost(hosts []string, set func(param, key, value string)) {
	at := p.cfg.Position("relayhost")
	route, usesMX, err := parseNexthop(hosts[0])
	if err != nil {
		p.cfg.Problemf(at, "relayhost is not translated, because %v", err)
		return
	}
	set("relayhost", "delivery.smarthost", route.String())
	if usesMX || len(hosts) > 1 {
		p.cfg.Notef(at, "delivery.smarthost is a single host, and its MX records are not used")
	}
	if strings.EqualFold(p.cfg.Value("smtp_sasl_auth_enable"), "yes") && p.cfg.Value("smtp_sasl_password_maps") != "" {
		set("smtp_sasl_password_maps", "delivery.smarthost_user", "the username for that host in smtp_sasl_password_maps")
		set("smtp_sasl_password_maps", "delivery.smarthost_password_file", "a file with its password")
	}
}

// reportUnreadParameters lists the rest of main.cf by name. Values may be secret.
func (p *planner) reportUnreadParameters() {
	const lookup = "list the senders in delivery.smarthost_rules"
	misdirecting := map[string]string{
		"always_bcc": `use "bsmtpd mirror"`, "recipient_bcc_maps": "add forwards with --keep", "sender_bcc_maps": "bsmtpd does not copy outbound mail",
		"luser_relay": "add a forward for @DOMAIN", "sender_dependent_relayhost_maps": lookup, "sender_dependent_default_transport_maps": lookup,
		"default_transport": "set delivery.smarthost", "smtp_tls_policy_maps": "end the routes that need TLS with /require or /verify",
	}
	advice := map[string]string{
		"content_filter": "see filter.rspamd and filter.clamd", "smtpd_milters": `see filter.milters and "bsmtpd dkim import"`,
		"header_checks": `see "bsmtpd rule add"`, "smtpd_tls_cert_file": "see smtpd.tls_cert", "smtpd_tls_key_file": "see smtpd.tls_key",
		"smtpd_sasl_auth_enable": `see "bsmtpd account password --import"`, "postscreen_dnsbl_sites": "see filter.ask.dnsbl",
		"maximal_queue_lifetime": `customers' mail does not expire unless you run "bsmtpd domain set --max-age"`,
	}
	installation := []string{"alias_database", "biff", "compatibility_level", "mail_owner", "setgid_group", "maillog_file", "maillog_file_prefixes",
		"virtual_uid_maps", "virtual_gid_maps", "virtual_minimum_uid", "mynetworks", "mydomain", "parent_domain_matches_subdomains"}
	for _, name := range p.cfg.Unread() {
		at := p.cfg.Position(name)
		switch {
		case slices.Contains(installation, name), strings.HasSuffix(name, "_directory"), strings.HasSuffix(name, "_path"):
		case misdirecting[name] != "" && (name != "default_transport" || p.cfg.Value(name) != "smtp"):
			p.cfg.Problemf(at, "%s is not translated; %s", name, misdirecting[name])
		case advice[name] != "":
			p.cfg.Notef(at, "%s is not translated; %s", name, advice[name])
		default:
			p.cfg.Notef(at, "%s is not translated", name)
		}
	}
}
