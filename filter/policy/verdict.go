package policy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/mail"
)

// Verdict is what becomes of a message; numbers are stored.
type Verdict uint8

// The verdicts, from the mildest to the strictest.
const (
	Accept     Verdict = 0
	Tag        Verdict = 1 // let in, and marked
	Quarantine Verdict = 2
	Reject     Verdict = 3
	Defer      Verdict = 4 // nobody can say now: the sender comes again
)

var verdictNames = [...]string{"accept", "tag", "quarantine", "reject", "defer"}

// String is the verdict's name in commands, headers and JSON.
func (v Verdict) String() string {
	if int(v) < len(verdictNames) {
		return verdictNames[v]
	}
	return "unknown"
}

// Class is what kind of thing a stage has found.
type Class uint8

// The classes.
const (
	Scored      Class = iota // speaks for or against the message, with a score
	Virus                    // a scanner knows it
	Unscanned                // it could not be scanned
	Spoofed                  // it names the recipient's own domain as its author, and is not from there
	Forged                   // the author's domain says that such mail is not its own
	Allowed                  // its authenticated sender is on an allowlist
	Forced                   // the action is fixed, whatever the settings are
	HasFile                  // it has a file that its recipient may not want: Setting says which kind
	Uninspected              // a limit or a failure kept content from inspection: Hides says what it may contain
)

// Finding is what a stage of the filter has to say about a message.
type Finding struct {
	Stage     string
	Class     Class
	Score     float64 // of an Opinion: above 0 against the message, below for it
	Action    Verdict // of Forged: what the author's domain wants done; of Decided: what must be; of Spoofed: the strictest verdict, if set
	TempError bool    // DNS did not answer, and may yet decide whether it is so: nobody is refused for it, and none whom it may yet allow
	Note      string  // a few words for the history and the header

	Hides   Hidden     // of Uninspected and Unscanned; of Decided, if a scanner could not inspect the message
	Setting string     // of HasFile: the key of the setting that decides
	File    string     // of HasFile: its name, behind those of the files that it lies in; Note begins with it
	Reply   mail.Reply // for the sender, if the message is refused or put off for this; Code 0: the usual words
}

// Decision is what becomes of a message for one recipient, and why.
type Decision struct {
	Verdict  Verdict
	Score    float64
	Reason   string     // what decided it
	Reply    mail.Reply // of Reject and Defer
	Category Category   // of mail that is kept or refused
}

// Category is why a message is kept that is no plain spam. Whoever releases it has to look twice, so
// it is told of apart from others.
type Category string

// What stands apart.
const (
	CategoryVirus     Category = "virus"
	CategoryUnscanned Category = "unscanned"
	CategoryRule      Category = "rule" // an engine keeps it, whatever its words are
	CategoryFile      Category = "file" // it has a file that is not wanted
	CategorySpam      Category = ""
)

// category is what a finding makes of a message that is kept for it.
func (f *Finding) category() Category {
	switch {
	case f.Class == Virus:
		return CategoryVirus
	case f.Class == Unscanned, f.Class == Uninspected:
		return CategoryUnscanned
	case f.Class == HasFile:
		return CategoryFile
	case f.Class == Forced && f.Action == Quarantine:
		return CategoryRule
	}
	return CategorySpam
}

// outranks reports whether a tells more than b.
func (c Category) outranks(other Category) bool {
	order := []Category{CategorySpam, CategoryRule, CategoryUnscanned, CategoryFile, CategoryVirus}
	return slices.Index(order, c) > slices.Index(order, other)
}

// Decide makes of all findings what becomes of the message. The strictest wins; what somebody
// has allowed is no spam, and a virus all the same. To come again helps nobody whose message has
// a virus, or is refused for another finding: so a refusal wins over Defer. One for the score alone
// does not, for what could not be asked may speak for the message. Nor is anybody refused for what
// would not count if DNS answered, and proved that he is allowed.
func (r *Rules) Decide(findings []Finding) Decision {
	var out Decision
	allowed := slices.ContainsFunc(findings, func(f Finding) bool { return f.Class == Allowed && !f.TempError })
	maybeAllowed := slices.ContainsFunc(findings, func(f Finding) bool { return f.Class == Allowed && f.TempError })
	for i := range findings {
		f := &findings[i]
		if f.Class == Scored {
			out.Score += f.Score
			continue
		}
		v, outranks, reply := r.verdictFor(f, allowed), f.category().outranks(out.Category), f.Reply
		note := f.Note
		if f.Class == HasFile && v >= Quarantine {
			if note = r.describeFiles(findings, v); v == Reject {
				reply = fileRejection(note)
			}
		}
		if v == Reject && (f.TempError || maybeAllowed && r.verdictFor(f, true) != Reject) {
			v, reply = Defer, mail.Reply{}
		}
		if isStricter(v, out.Verdict) || v == out.Verdict && v == Quarantine && outranks {
			out.Verdict, out.Reason, out.Reply = v, note, reply
		}
		if v >= Quarantine && outranks {
			out.Category = f.category()
		}
	}
	if allowed {
		out.Score = min(out.Score, 0)
	}
	v := Accept
	switch {
	case out.Score >= r.CertainScore:
		v = max(r.Certain, r.Spam)
	case out.Score >= r.SpamScore:
		v = r.Spam
	}
	if v > out.Verdict {
		if v == Reject && maybeAllowed {
			v = Defer
		}
		out.Verdict, out.Reason, out.Reply = v, topReasons(findings), mail.Reply{}
	}
	out.Reason = printable(out.Reason)
	if out.Reply.Code == 0 {
		out.Reply = defaultReply(out.Verdict, out.Reason)
	}
	return out
}

// ForComplaints are the rules for an address at which people complain about unwanted mail. They quote it, with
// its files: so what would be refused for that is kept, where its customer hears of it.
func (r *Rules) ForComplaints() *Rules {
	c := *r
	c.Spam, c.Certain = min(r.Spam, Quarantine), min(r.Certain, Quarantine)
	c.Files = maps.Clone(r.Files)
	for setting, v := range c.Files { //deterministic: each by itself
		c.Files[setting] = min(v, Quarantine)
	}
	return &c
}

// printable keeps from terminals what strangers may have written to change what they show.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, s)
}

// isStricter compares what two findings make of a message.
func isStricter(a, b Verdict) bool {
	if a == Reject && b == Defer || a == Defer && b == Reject {
		return a == Reject
	}
	return a > b
}

// verdictFor is what a finding alone would make of the message.
func (r *Rules) verdictFor(f *Finding, allowed bool) Verdict {
	switch f.Class {
	case Virus:
		return r.Virus
	case Unscanned:
		return max(r.Unscanned, r.strictest(f.Hides, allowed))
	case Uninspected:
		return r.strictest(f.Hides, allowed)
	case Forced:
		return f.Action
	case HasFile:
		return r.Files[f.Setting]
	}
	if allowed {
		return Accept
	}
	switch f.Class {
	case Spoofed:
		limit := cmp.Or(f.Action, Reject)
		switch r.Spoofing {
		case Strict:
			return limit
		case On:
			return min(max(r.Spam, Tag), limit)
		}
	case Forged:
		if r.DMARC {
			// Forwarded mail looks forged, too. So it is kept where its author's domain would
			// have it refused, for then nobody would be told.
			return min(f.Action, Quarantine)
		}
	}
	return Accept
}

// defaultReply are the words for a sender of whose message no stage has said more.
func defaultReply(v Verdict, reason string) mail.Reply {
	switch v {
	case Reject:
		return mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "rejected by the recipient's filter as unwanted mail: " + reason}
	case Defer:
		return mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked now; try again later"}
	}
	return mail.Reply{}
}

const (
	maxReasons    = 4
	maxReasonText = 200
)

// topReasons are the strongest of what speaks against a message.
func topReasons(findings []Finding) string {
	scored := slices.DeleteFunc(slices.Clone(findings), func(f Finding) bool { return f.Class != Scored || f.Score <= 0 || f.Note == "" })
	slices.SortStableFunc(scored, func(a, b Finding) int { return cmp.Compare(b.Score, a.Score) })
	var out []string
	for _, f := range scored[:min(len(scored), maxReasons)] {
		out = append(out, fmt.Sprintf("%s (%.1f)", f.Note, f.Score))
	}
	text := strings.Join(out, ", ")
	return strings.ToValidUTF8(text[:min(len(text), maxReasonText)], "")
}
