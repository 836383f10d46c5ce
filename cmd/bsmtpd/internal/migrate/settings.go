package migrate

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
)

// Defaults of the bsmtpd settings that a plan may have to change.
const (
	defaultMaxMessage  = 50_000_000 // smtpd.max_message
	defaultMaxForwards = 100        // relay.max_forwards
	defaultDelimiter   = "+"        // node.recipient_delimiter
)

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
	if len(p.Hosts)+len(p.Networks) > 0 {
		set("mynetworks", "relay.listen", `must include the address of smtpd.listen, as in [":25", ":587"], if clients in mynetworks use port 25`)
	}
	size, _ := strconv.ParseInt(p.cfg.Value("message_size_limit"), 10, 64)
	if size == 0 {
		p.cfg.Notef(p.cfg.Position("message_size_limit"), "bsmtpd always limits the message size; see smtpd.max_message")
	}
	if size = max(size, p.largestMessage); size > defaultMaxMessage {
		set("message_size_limit", "smtpd.max_message", fmt.Sprintf("%dMiB", size>>20+1))
	}
	if p.checkForwardCounts() > cmp.Or(p.server.maxForwards, defaultMaxForwards) {
		set("virtual_alias_maps", "relay.max_forwards", strconv.Itoa(relay.MaxForwards))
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
