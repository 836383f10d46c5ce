// Package providers says what the large receivers of the world mean by their replies. That
// changes every year, so it is a table of data (builtin.txt), to which operators add.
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

// Any is the name of a receiver that is none of those in the table.
const Any = "*"

// Reaction is what a reply asks for. The zero Reaction is nothing beside what every such
// reply asks for.
type Reaction struct {
	Slow   bool          // fewer connections
	Pause  time.Duration // none for so long
	Later  time.Duration // the recipient's mail waits so long
	IPv4   bool          // it may be taken over IPv4
	Source bool          // it is about the address that we send from
	Listed bool          // a block list has that address
	Spam   bool          // it is taken for spam
	Advice string        // what the sender can do about it
}

// Table knows receivers and their replies. A nil Table knows nothing.
type Table struct {
	servers []server
	rules   []rule
}

type server struct{ receiver, domain string }

type rule struct {
	receiver string
	code     string   // "421", "4xx", "*"
	phrases  []phrase // all must match
	stop     bool
	do       func(*Reaction)
}

// New makes a table of an operator's lines and of those that are built in. An error names the
// line.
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
		if r.receiver != Any && !slices.ContainsFunc(t.servers, func(s server) bool { return s.receiver == r.receiver }) {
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
		t.servers = append(t.servers, server{strings.ToLower(f[1]), string(d)})
		return nil
	}
	head, _, _ := strings.Cut(line, `"`)
	phrases, reaction, ok := cutPhrases(line[len(head):])
	f = strings.Fields(head)
	if !ok || len(f) != 2 {
		return fmt.Errorf("expected a receiver, a reply code, a quoted phrase and an action, as in google 421 \"4.7.0\" slow")
	}
	r := rule{receiver: strings.ToLower(f[0]), code: strings.ToLower(f[1]), phrases: phrases}
	if !validCode(r.code) {
		return fmt.Errorf("invalid reply code %q; use a value such as 421, 4xx or *", f[1])
	}
	var err error
	r.do, r.stop, err = parseReaction(strings.TrimSpace(reaction))
	t.rules = append(t.rules, r)
	return err
}

// phrase is text that a reply must contain, normalized by plain.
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
		if text = plain(text); !closed || text == "" {
			return nil, "", false
		}
		phrases, s = append(phrases, phrase{text, anchored}), strings.TrimSpace(after)
	}
	return phrases, s, len(phrases) > 0
}

// in reports whether the phrase matches a reply that was normalized by plain.
func (p phrase) in(reply string) bool {
	if !p.anchored {
		return has(reply, p.text)
	}
	begins := func(s string) bool {
		end := len(p.text)
		return strings.HasPrefix(s, p.text) && !(digitAt(s, end-1) && digitAt(s, end))
	}
	first, rest, _ := strings.Cut(reply, " ")
	isStatus := strings.Count(first, ".") == 2 && strings.Trim(first, "0123456789.") == ""
	// A phrase that starts with a code matches only the reply's own code, not an echoed one after it.
	return begins(reply) || isStatus && !digitAt(p.text, 0) && begins(rest)
}

func validCode(c string) bool {
	return c == "*" || c == "4xx" || c == "5xx" || len(c) == 3 && (c[0] == '4' || c[0] == '5') && c[1] >= '0' && c[1] <= '9' && c[2] >= '0' && c[2] <= '9'
}

const maxWait = 24 * time.Hour

func parseReaction(s string) (do func(*Reaction), stop bool, err error) {
	word, arg, _ := strings.Cut(s, " ")
	arg = strings.TrimSpace(arg)
	switch word {
	case "pause", "later":
		d, err := time.ParseDuration(arg)
		if err != nil || d < time.Minute || d > maxWait {
			return nil, false, fmt.Errorf("%s requires a duration from 1m to 24h, as in \"%s 1h\"", word, word)
		}
		if word == "pause" {
			return func(r *Reaction) { r.Pause = max(r.Pause, d) }, false, nil
		}
		return func(r *Reaction) { r.Later = max(r.Later, d) }, false, nil
	case "advise":
		if arg == "" {
			return nil, false, fmt.Errorf("advise requires the advice text")
		}
		return func(r *Reaction) {
			if r.Advice == "" {
				r.Advice = arg
			}
		}, false, nil
	}
	if arg != "" {
		return nil, false, fmt.Errorf("unexpected %q after action %s, which takes no argument", arg, word)
	}
	switch word {
	case "slow":
		return func(r *Reaction) { r.Slow = true }, false, nil
	case "ipv4":
		return func(r *Reaction) { r.IPv4 = true }, false, nil
	case "source":
		return func(r *Reaction) { r.Source = true }, false, nil
	case "listed":
		return func(r *Reaction) { r.Listed = true }, false, nil
	case "spam":
		return func(r *Reaction) { r.Spam = true }, false, nil
	case "nothing":
		return nil, true, nil
	}
	return nil, false, fmt.Errorf("unknown action %q; use slow, pause, later, ipv4, source, listed, spam, advise or nothing", word)
}

// Of is the receiver that a mail server belongs to; empty: none in the table.
func (t *Table) Of(host string) string {
	if t == nil {
		return ""
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	for _, s := range t.servers {
		if host == s.domain || strings.HasSuffix(host, "."+s.domain) {
			return s.receiver
		}
	}
	return ""
}

// Look says what a refusal by a mail server asks for.
func (t *Table) Look(host string, reply mail.Reply) (out Reaction) {
	if t == nil || reply.Code < 400 {
		return out
	}
	receiver, code := t.Of(host), fmt.Sprint(reply.Code)
	text := plain(reply.Text)
	if reply.Status != (mail.Status{}) {
		text = plain(reply.Status.String() + " " + reply.Text)
	}
	for _, r := range t.rules {
		if r.receiver != Any && r.receiver != receiver || r.code != "*" && r.code != code && r.code != code[:1]+"xx" {
			continue
		}
		if slices.ContainsFunc(r.phrases, func(p phrase) bool { return !p.in(text) }) {
			continue
		}
		if r.stop {
			break
		}
		r.do(&out)
	}
	// A reply about the source IP often mentions spam, but says nothing about this message.
	out.Spam = out.Spam && !out.Source && !out.Listed
	out.Listed = out.Listed && !out.Source // Source keeps the mail longer
	return out
}

// plain is a text in small letters, with one space between words.
func plain(s string) string { return strings.Join(strings.Fields(strings.ToLower(s)), " ") }

// has reports whether words occur in a text. Numbers must not be a part of others.
func has(text, words string) bool {
	for from := 0; ; {
		i := strings.Index(text[from:], words)
		if i < 0 {
			return false
		}
		i += from
		if end := i + len(words); !(digitAt(text, i) && digitAt(text, i-1)) && !(digitAt(text, end-1) && digitAt(text, end)) {
			return true
		}
		from = i + 1
	}
}

func digitAt(s string, i int) bool { return i >= 0 && i < len(s) && s[i] >= '0' && s[i] <= '9' }
