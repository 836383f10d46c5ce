// Package providers interprets the SMTP replies of large mailbox providers. A Table maps a reply to an Action. The
// replies change every year, so the rules are data (builtin.txt) that operators can extend.
package providers

import (
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
)

//go:embed builtin.txt
var builtin string

// AnyReceiver is the receiver name of a rule that applies to every server.
const AnyReceiver = "*"

// Action is the special handling that a reply calls for. The zero Action means only the normal handling for its
// code.
type Action struct {
	Throttle      bool          // use fewer connections
	Pause         time.Duration // open no connections for this long
	RetryAfter    time.Duration // defer the recipient's mail for this long
	RetryIPv4     bool          // the mail may be accepted over IPv4
	SourceBlocked bool          // the receiver blocks the source IP
	Blocklisted   bool          // the source IP is on a blocklist
	Spam          bool          // the message was classified as spam
	Advice        string        // what the sender can do about it
}

// Table holds the known receivers and the rules for their replies. A nil Table is empty.
type Table struct {
	mxDomains []mxDomain
	rules     []rule
}

// mxDomain assigns the MX hosts in a domain to a receiver.
type mxDomain struct{ receiver, domain string }

// rule is a table line that contributes to the Action for matching replies.
type rule struct {
	receiver string
	code     string   // "421", "4xx", "*"
	phrases  []phrase // all must match
	stop     bool
	apply    func(*Action)
}

// New builds a Table from the operator's lines, followed by the built-in ones. An error quotes the invalid line.
func New(lines []string) (*Table, error) {
	t := &Table{}
	for _, line := range append(slices.Clone(lines), strings.Split(builtin, "\n")...) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		if err := t.add(line); err != nil {
			return nil, fmt.Errorf("%q: %w", line, err)
		}
	}
	for _, r := range t.rules {
		if r.receiver != AnyReceiver && !slices.ContainsFunc(t.mxDomains, func(s mxDomain) bool { return s.receiver == r.receiver }) {
			return nil, fmt.Errorf("unknown receiver %q; add a line such as \"receiver %s example.net\"", r.receiver, r.receiver)
		}
	}
	return t, nil
}

func (t *Table) add(line string) error {
	f := strings.Fields(line)
	if f[0] == "receiver" {
		if len(f) != 3 {
			return fmt.Errorf("expected a receiver name and a domain, as in \"receiver google google.com\"")
		}
		d, err := mail.ParseDomain(f[2])
		if err != nil {
			return err
		}
		t.mxDomains = append(t.mxDomains, mxDomain{strings.ToLower(f[1]), string(d)})
		return nil
	}
	head, _, _ := strings.Cut(line, `"`)
	phrases, action, ok := cutPhrases(line[len(head):])
	f = strings.Fields(head)
	if !ok || len(f) != 2 {
		return fmt.Errorf("expected a receiver, a reply code, a quoted phrase and an action, as in google 421 \"4.7.0\" slow")
	}
	r := rule{receiver: strings.ToLower(f[0]), code: strings.ToLower(f[1]), phrases: phrases}
	if !isValidCode(r.code) {
		return fmt.Errorf("invalid reply code %q; use a value such as 421, 4xx or *", f[1])
	}
	var err error
	r.apply, r.stop, err = parseAction(strings.TrimSpace(action))
	t.rules = append(t.rules, r)
	return err
}

// phrase is normalized text that a reply must contain.
type phrase struct {
	text     string
	anchored bool // it must begin the reply, with or without the enhanced status code
}

// cutPhrases parses the quoted phrases at the start of s and returns the rest. ok is false if there
// is none, or if one is empty or not closed.
func cutPhrases(s string) (phrases []phrase, rest string, ok bool) {
	for strings.HasPrefix(s, `"`) {
		quoted, after, closed := strings.Cut(s[1:], `"`)
		text, anchored := strings.CutPrefix(quoted, "^")
		if text = normalize(text); !closed || text == "" {
			return nil, "", false
		}
		phrases, s = append(phrases, phrase{text, anchored}), strings.TrimSpace(after)
	}
	return phrases, s, len(phrases) > 0
}

// matches reports whether the phrase matches a normalized reply.
func (p phrase) matches(reply string) bool {
	if !p.anchored {
		return containsPhrase(reply, p.text)
	}
	hasPrefix := func(s string) bool {
		end := len(p.text)
		return strings.HasPrefix(s, p.text) && !(isDigitAt(s, end-1) && isDigitAt(s, end))
	}
	first, rest, _ := strings.Cut(reply, " ")
	isStatus := strings.Count(first, ".") == 2 && strings.Trim(first, "0123456789.") == ""
	// A phrase that starts with a code matches only the reply's own code, not an echoed one after it.
	return hasPrefix(reply) || isStatus && !isDigitAt(p.text, 0) && hasPrefix(rest)
}

func isValidCode(c string) bool {
	return c == "*" || c == "4xx" || c == "5xx" || len(c) == 3 && (c[0] == '4' || c[0] == '5') && c[1] >= '0' && c[1] <= '9' && c[2] >= '0' && c[2] <= '9'
}

const maxWait = 24 * time.Hour

func parseAction(s string) (apply func(*Action), stop bool, err error) {
	word, arg, _ := strings.Cut(s, " ")
	arg = strings.TrimSpace(arg)
	switch word {
	case "pause", "later":
		d, err := time.ParseDuration(arg)
		if err != nil || d < time.Minute || d > maxWait {
			return nil, false, fmt.Errorf("%s requires a duration from 1m to 24h, as in \"%s 1h\"", word, word)
		}
		if word == "pause" {
			return func(a *Action) { a.Pause = max(a.Pause, d) }, false, nil
		}
		return func(a *Action) { a.RetryAfter = max(a.RetryAfter, d) }, false, nil
	case "advise":
		if arg == "" {
			return nil, false, fmt.Errorf("advise requires the advice text")
		}
		return func(a *Action) {
			if a.Advice == "" {
				a.Advice = arg
			}
		}, false, nil
	}
	if arg != "" {
		return nil, false, fmt.Errorf("unexpected %q after action %s, which takes no argument", arg, word)
	}
	switch word {
	case "slow":
		return func(a *Action) { a.Throttle = true }, false, nil
	case "ipv4":
		return func(a *Action) { a.RetryIPv4 = true }, false, nil
	case "source":
		return func(a *Action) { a.SourceBlocked = true }, false, nil
	case "listed":
		return func(a *Action) { a.Blocklisted = true }, false, nil
	case "spam":
		return func(a *Action) { a.Spam = true }, false, nil
	case "nothing":
		return nil, true, nil
	}
	return nil, false, fmt.Errorf("unknown action %q; use slow, pause, later, ipv4, source, listed, spam, advise or nothing", word)
}

// Receiver returns the name of the receiver that operates an MX host, or "" if it is not in the table.
func (t *Table) Receiver(host string) string {
	if t == nil {
		return ""
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	for _, s := range t.mxDomains {
		if host == s.domain || strings.HasSuffix(host, "."+s.domain) {
			return s.receiver
		}
	}
	return ""
}

// Match returns the combined Action of the rules that match a 4xx or 5xx reply from host.
func (t *Table) Match(host string, reply mail.Reply) (out Action) {
	if t == nil || reply.Code < 400 {
		return out
	}
	receiver, code := t.Receiver(host), fmt.Sprint(reply.Code)
	text := normalize(reply.Text)
	if reply.Status != (mail.Status{}) {
		text = normalize(reply.Status.String() + " " + reply.Text)
	}
	for _, r := range t.rules {
		if r.receiver != AnyReceiver && r.receiver != receiver || r.code != "*" && r.code != code && r.code != code[:1]+"xx" {
			continue
		}
		if slices.ContainsFunc(r.phrases, func(p phrase) bool { return !p.matches(text) }) {
			continue
		}
		if r.stop {
			break
		}
		r.apply(&out)
	}
	// A reply about the source IP often mentions spam, but says nothing about this message.
	out.Spam = out.Spam && !out.SourceBlocked && !out.Blocklisted
	out.Blocklisted = out.Blocklisted && !out.SourceBlocked // SourceBlocked keeps the mail queued for longer
	return out
}

// normalize converts s to lower case with single spaces between words.
func normalize(s string) string { return strings.Join(strings.Fields(strings.ToLower(s)), " ") }

// containsPhrase reports whether text contains substr. A match may not start or end in the middle of a number.
func containsPhrase(text, substr string) bool {
	for from := 0; ; {
		i := strings.Index(text[from:], substr)
		if i < 0 {
			return false
		}
		i += from
		if end := i + len(substr); !(isDigitAt(text, i) && isDigitAt(text, i-1)) && !(isDigitAt(text, end-1) && isDigitAt(text, end)) {
			return true
		}
		from = i + 1
	}
}

func isDigitAt(s string, i int) bool { return i >= 0 && i < len(s) && s[i] >= '0' && s[i] <= '9' }
