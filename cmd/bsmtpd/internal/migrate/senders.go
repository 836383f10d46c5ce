package migrate

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/filter/lists"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Sender is an entry of the global blocklist or allowlist.
type Sender struct {
	Pattern string
	Allow   bool
	Reason  string
	Source  postfix.Position
}

// maxReasonRunes keeps a reason within the limit of a list entry.
const maxReasonRunes = 120

// permanentReject matches the access(5) actions that never deliver a message, and captures their text.
var permanentReject = regexp.MustCompile(`^(?i:(?:REJECT|DISCARD)(?:\s+|$)|5\d\d\s+)(.*)`)

// planSenders translates the tables of check_sender_access.
func (p *planner) planSenders(hasRelayClients bool) {
	s := senderPlanner{planner: p, hasRelayClients: hasRelayClients, planned: map[string]int{}, hosted: map[string]bool{}}
	for name := range p.domains {
		s.addHosted(name)
	}
	for name := range p.server.domains {
		s.addHosted(name)
	}
	for _, name := range p.server.ProviderDomains {
		s.addHosted(string(name))
	}
	for _, param := range restrictionLists() {
		s.planRestrictions(param)
	}
}

// senderPlanner holds the state of planSenders.
type senderPlanner struct {
	*planner
	hasRelayClients bool
	planned         map[string]int  // the index in Senders of each pattern
	hosted          map[string]bool // the hosted domains and their parents

	// These fields describe the restriction list being translated.
	exceptions map[string]postfix.Position // for a sender or domain, an entry at or below it that does not reject
	exempting  string                      // an earlier table that may accept any sender
}

func (s *senderPlanner) addHosted(name string) {
	for _, domain := range append(postfix.Parents(name), name) {
		s.hosted[domain] = true
	}
}

func (s *senderPlanner) planRestrictions(param string) {
	s.exceptions, s.exempting = map[string]postfix.Position{}, ""
	exemptsNetworks := false
	for _, r := range s.restrictions[param] {
		exemptsNetworks = exemptsNetworks || r.name == "permit_mynetworks" && s.hasRelayClients
		if r.name == "check_sender_access" && r.argument != "" {
			before := len(s.Senders)
			s.planTable(s.cfg.Table(param, r.argument), r.Position)
			if exemptsNetworks && slices.ContainsFunc(s.Senders[before:], func(sender Sender) bool { return !sender.Allow }) {
				s.cfg.Problemf(r.Position, "sender:mynetworks", "bsmtpd's blocklist also applies to mynetworks, so those clients can no longer use the blocked sender addresses")
			}
		} else if r.isAccessTable() && mayPermit(s.cfg.Peek(r.argument)) {
			s.exempting = r.name
		}
	}
}

// planTable translates one sender table. A bsmtpd allowlist entry applies only to authenticated mail, so it cannot
// replace an exception. A block with an exception is therefore left out.
func (s *senderPlanner) planTable(t *postfix.Table, at postfix.Position) {
	if t.Static != nil && !permits.MatchString(t.Static.Value) && !neutral.MatchString(t.Static.Value) {
		s.cfg.Problemf(at, "sender:static", "the static sender table is not translated")
	}
	for _, e := range t.Entries {
		if !permanentReject.MatchString(e.Value) {
			s.addException(e)
		}
	}
	withheld := 0
	for _, e := range t.Entries {
		sender, err := s.translate(t, e)
		switch {
		case err != nil && !errors.Is(err, errNeverMatches) && !permits.MatchString(e.Value) && !neutral.MatchString(e.Value) && !rerouting.MatchString(e.Value):
			s.cfg.Problemf(e.Position, "sender:"+e.Key, "sender %s is not translated, so its mail is accepted: %v", e.Key, err)
		case err != nil:
			s.cfg.Notef(e.Position, "sender %s is not translated: %v", e.Key, err)
		case !sender.Allow && s.exempting != "":
			withheld++
		default:
			s.add(sender)
		}
	}
	if withheld > 0 {
		command := "import " + host.ShellQuote(t.Entries[0].File)
		if t.Type == "inline" {
			command = "add SENDER"
		}
		s.cfg.Problemf(at, "sender:"+s.exempting, "blocked senders are not translated (%d), "+
			"because the earlier %s may exempt their mail; to block them anyway, run: bsmtpd block %s",
			withheld, s.exempting, command)
	}
	if (t.Unreadable || t.Static != nil) && mayPermit(t) {
		s.exempting = "check_sender_access"
	}
}

func (s *senderPlanner) addException(e postfix.Entry) {
	_, domain, isAddress := postfix.SplitAddress(e.Key)
	if !isAddress {
		domain = strings.TrimPrefix(e.Key, ".")
	}
	for _, name := range append(postfix.Parents(domain), domain, e.Key) {
		s.exceptions[name] = e.Position
	}
}

// add appends an entry. A block replaces an allowlist entry from an earlier restriction list, as in Postfix.
func (s *senderPlanner) add(sender Sender) {
	if i, ok := s.planned[sender.Pattern]; !ok {
		s.planned[sender.Pattern], s.Senders = len(s.Senders), append(s.Senders, sender)
	} else if s.Senders[i].Allow && !sender.Allow {
		s.Senders[i] = sender
	}
}

var errNeverMatches = errors.New("it matches no sender in Postfix")

func (s *senderPlanner) translate(t *postfix.Table, e postfix.Entry) (Sender, error) {
	pattern, err := lists.ParsePattern(e.Key)
	if _, isNetwork := pattern.Network(); err == nil && (isNetwork || strings.HasPrefix(e.Key, "@") || strings.Contains(e.Key, "*")) {
		err = errNeverMatches
	}
	if err != nil {
		return Sender{}, err
	}
	sender := Sender{Pattern: string(pattern), Allow: permits.MatchString(e.Value), Source: e.Position}
	if sender.Allow {
		return sender, nil
	}
	reject := permanentReject.FindStringSubmatch(e.Value)
	if reject == nil {
		return sender, fmt.Errorf("its action neither accepts nor rejects permanently")
	}
	sender.Reason = fmt.Sprintf("%.*s", maxReasonRunes, strings.Join(strings.Fields(reject[1]), " "))
	if at, ok := s.exceptions[sender.Pattern]; ok {
		return sender, fmt.Errorf("blocking it would also reject the exception at %s", at)
	}
	if strings.Contains(sender.Pattern, "@") {
		if s.hosted[string(mail.Address(sender.Pattern).Domain())] {
			return sender, fmt.Errorf("it is a customer's address")
		}
		return sender, nil
	}
	rejects := func(key string) bool {
		other := postfix.Maps{t}.Lookup(key)
		return other != nil && permanentReject.MatchString(other.Value)
	}
	switch {
	case s.hosted[sender.Pattern]:
		return sender, fmt.Errorf("it covers a hosted domain; against forged senders, use the filter's spoofing setting")
	case !rejects(sender.Pattern) && strings.Contains(sender.Pattern, "."),
		rejects(sender.Pattern) && !rejects("."+sender.Pattern) && !s.cfg.MatchesSubdomains("smtpd_access_maps"):
		command := "bsmtpd block add " + sender.Pattern
		if !strings.Contains(sender.Pattern, ".") { // a top-level domain
			command += " --force"
		}
		return sender, fmt.Errorf("bsmtpd can only block a domain together with its subdomains; to do so, run: %s", command)
	}
	return sender, nil
}
