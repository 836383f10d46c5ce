package migrate

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Defaults of the bsmtpd settings that a plan may have to change.
const (
	defaultMaxForwards = 100 // relay.max_forwards
	defaultDelimiter   = "+" // node.recipient_delimiter
)

// defaultLimits are the limits of a server with the default configuration.
var defaultLimits = wire.ServerLimits{
	MaxMessage: 50e6, MaxSubmission: 50e6, MaxUpload: 50e6, MaxRecipients: spool.MaxRecipients,
	Allowance: wire.Allowance{Mailboxes: 5, Space: 100 << 20},
	Free:      wire.PlanLimits{Recipients: 50, Messages: 100, Volume: 1e9, RecipientsUnknown: 5, MessagesUnknown: 10},
	Paid:      wire.PlanLimits{Recipients: 500, Messages: 1000, RecipientsUnknown: 500, MessagesUnknown: 1000},
}

// maxMessageMiB is the highest value of the settings for the message size.
const maxMessageMiB = spool.MaxBodyBytes>>20 - 1

// Setting is a value for bsmtpd's configuration file, which the operator must edit.
type Setting struct {
	Key    string
	Value  string // or a description of it
	Source postfix.Position
}

// planSettings lists the settings that the plan needs.
func (p *planner) planSettings() {
	set := func(param, key, value string) {
		p.Settings = append(p.Settings, Setting{key, value, p.cfg.Position(param)})
	}
	p.Settings = p.outbound.settings
	p.planDelimiter(set)
	if len(p.Hosts)+len(p.Networks)+len(p.SendingServers) > 0 {
		set("mynetworks", "relay.listen",
			`must include the address of smtpd.listen, as in [":25", ":587"], if clients in mynetworks use port 25 (not checked)`)
	}
	p.planMessageSize()
	p.planRecipientLimit()
	if p.checkForwardCounts() > cmp.Or(p.server.maxForwards, defaultMaxForwards) {
		set("virtual_alias_maps", "relay.max_forwards", strconv.Itoa(relay.MaxForwards))
	}
}

// highestLimit returns the highest value that a limit has in main.cf or for a public listener, and where it is set.
// Postfix's 0, which means unlimited, becomes math.MaxInt64.
func highestLimit(cfg *postfix.Config, name string) (highest int64, at postfix.Position) {
	configs := []*postfix.Config{cfg}
	for _, s := range cfg.Services() {
		if role := roleOf(s); role == mxListener || role == submissionListener {
			configs = append(configs, s.Config)
		}
	}
	for _, c := range configs {
		n, _ := strconv.ParseInt(c.Value(name), 10, 64) // Postfix does not start with another value
		if n = cmp.Or(n, math.MaxInt64); n > highest {
			highest = n
			at = c.Position(name)
		}
	}
	return highest, at
}

// planMessageSize raises the size limits for inbound mail, submissions and the copies that users save by IMAP.
func (p *planner) planMessageSize() {
	limits := p.server.limits()
	size, at := highestLimit(p.cfg, "message_size_limit")
	if size > maxMessageMiB<<20 {
		p.cfg.Notef(at, "bsmtpd always limits the message size; smtpd.max_message (%s), relay.max_message (%s) and mailbox.max_message "+
			"can be up to %dMiB", mail.Size(limits.MaxMessage).AsSet(), mail.Size(limits.MaxSubmission).AsSet(), maxMessageMiB)
	}
	if size == math.MaxInt64 {
		size = 0
	}
	size = min(max(size, p.largestMessage), maxMessageMiB<<20)
	raise := func(key string, has int64) {
		if size > has {
			p.Settings = append(p.Settings, Setting{key, fmt.Sprintf("%dMiB", min(size>>20+1, maxMessageMiB)), at})
		}
	}
	raise("smtpd.max_message", limits.MaxMessage)
	raise("relay.max_message", limits.MaxSubmission)
	if len(p.Mailboxes) > 0 {
		raise("mailbox.max_message", limits.MaxUpload)
	}
}

// planRecipientLimit raises the listeners' limit of recipients. comparePlans reports the limits of the service plans.
func (p *planner) planRecipientLimit() {
	limit, at := highestLimit(p.cfg, "smtpd_recipient_limit")
	if limit > spool.MaxRecipients {
		p.cfg.Notef(at, "smtpd.max_recipients can be at most %d, so clients must send to further recipients separately", spool.MaxRecipients)
	}
	if limit = min(limit, spool.MaxRecipients); limit > int64(p.server.limits().MaxRecipients) {
		p.Settings = append(p.Settings, Setting{"smtpd.max_recipients", fmt.Sprint(limit), at})
	}
}

// planDelimiter compares recipient_delimiter with the server's. A delimiter that the server lacks makes it reject
// tagged addresses. An extra one only makes it accept more, and other domains may need it.
func (p *planner) planDelimiter(set func(param, key, value string)) {
	has, wants := p.server.delimiters.Setting(), p.delimiters.Setting()
	if wants != "" && p.cfg.Value("propagate_unmatched_extensions") != "" && slices.ContainsFunc(p.Domains, func(d *Domain) bool { return len(d.Forwards) > 0 }) {
		p.cfg.Notef(p.cfg.Position("propagate_unmatched_extensions"), "propagate_unmatched_extensions is not translated: a forward does not copy an address's tag to its destinations")
	}
	switch {
	case strings.Trim(wants, directory.DelimiterCharacters) != "": // see unknownRecipients
	case strings.Trim(wants, has) != "", wants == "" && has == defaultDelimiter && len(p.Domains) > 0 && !p.hasOtherDomains():
		set("recipient_delimiter", "node.recipient_delimiter", strconv.Quote(wants))
	case strings.Trim(has, wants) != "" && len(p.Domains) > 0:
		p.cfg.Notef(p.cfg.Position("recipient_delimiter"), "node.recipient_delimiter is %q and Postfix has %q, so bsmtpd accepts more tagged addresses", has, wants)
	}
}

// hasOtherDomains reports whether the server has customers' domains that are not in the plan.
func (p *planner) hasOtherDomains() bool {
	for name := range p.server.domains {
		if p.domains[name] == nil {
			return true
		}
	}
	return false
}
