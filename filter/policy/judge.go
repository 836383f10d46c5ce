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
	Opinion     Class = iota // speaks for or against the message, with a score
	Virus                    // a scanner knows it
	Unscanned                // it could not be scanned
	Spoofed                  // it names the recipient's own domain as its author, and is not from there
	Forged                   // the author's domain says that such mail is not its own
	Allowed                  // its authenticated sender is on an allowlist
	Decided                  // the action is fixed, whatever the settings are
	HasFile                  // it has a file that its recipient may not want: Setting says which kind
	Uninspected              // a limit or a failure kept content from inspection: Hides says what it may contain
)

// Finding is what a stage of the filter has to say about a message.
type Finding struct {
	Stage string
	Class Class
	Score float64 // of an Opinion: above 0 against the message, below for it
	Asks  Verdict // of Forged: what the author's domain wants done; of Decided: what must be; of Spoofed: the strictest verdict, if set
	Open  bool    // DNS did not answer, and may yet decide whether it is so: nobody is refused for it, and none whom it may yet allow
	Note  string  // a few words for the history and the header

	Hides   Hidden     // of Uninspected and Unscanned; of Decided, if a scanner could not inspect the message
	Setting string     // of HasFile: the key of the setting that decides
	File    string     // of HasFile: its name, behind those of the files that it lies in; Note begins with it
	Reply   mail.Reply // for the sender, if the message is refused or put off for this; Code 0: the usual words
}

// Ruling is what becomes of a message for one recipient, and why.
type Ruling struct {
	Verdict Verdict
	Score   float64
	Why     string     // what decided it
	Reply   mail.Reply // of Reject and Defer
	Apart   Apart      // of mail that is kept or refused
}

// Apart is why a message is kept that is no plain spam. Whoever releases it has to look twice, so
// it is told of apart from others.
type Apart string

// What stands apart.
const (
	HasVirus  Apart = "virus"
	Unseen    Apart = "unscanned"
	ByRule    Apart = "rule" // an engine keeps it, whatever its words are
	ForFile   Apart = "file" // it has a file that is not wanted
	PlainSpam Apart = ""
)

// apart is what a finding makes of a message that is kept for it.
func (f *Finding) apart() Apart {
	switch {
	case f.Class == Virus:
		return HasVirus
	case f.Class == Unscanned, f.Class == Uninspected:
		return Unseen
	case f.Class == HasFile:
		return ForFile
	case f.Class == Decided && f.Asks == Quarantine:
		return ByRule
	}
	return PlainSpam
}

// worse reports whether a tells more than b.
func (a Apart) worse(b Apart) bool {
	order := []Apart{PlainSpam, ByRule, Unseen, ForFile, HasVirus}
	return slices.Index(order, a) > slices.Index(order, b)
}

// Judge makes of all findings what becomes of the message. The strictest wins; what somebody
// has allowed is no spam, and a virus all the same. To come again helps nobody whose message has
// a virus, or is refused for another finding: so a refusal wins over Defer. One for the score alone
// does not, for what could not be asked may speak for the message. Nor is anybody refused for what
// would not count if DNS answered, and proved that he is allowed.
func (r *Rules) Judge(findings []Finding) Ruling {
	var out Ruling
	allowed := slices.ContainsFunc(findings, func(f Finding) bool { return f.Class == Allowed && !f.Open })
	mayBe := slices.ContainsFunc(findings, func(f Finding) bool { return f.Class == Allowed && f.Open })
	for i := range findings {
		f := &findings[i]
		if f.Class == Opinion {
			out.Score += f.Score
			continue
		}
		v, worse, reply := r.of(f, allowed), f.apart().worse(out.Apart), f.Reply
		note := f.Note
		if f.Class == HasFile && v >= Quarantine {
			if note = r.told(findings, v); v == Reject {
				reply = refusedFile(note)
			}
		}
		if v == Reject && (f.Open || mayBe && r.of(f, true) != Reject) {
			v, reply = Defer, mail.Reply{}
		}
		if stricter(v, out.Verdict) || v == out.Verdict && v == Quarantine && worse {
			out.Verdict, out.Why, out.Reply = v, note, reply
		}
		if v >= Quarantine && worse {
			out.Apart = f.apart()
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
		if v == Reject && mayBe {
			v = Defer
		}
		out.Verdict, out.Why, out.Reply = v, reasons(findings), mail.Reply{}
	}
	out.Why = printable(out.Why)
	if out.Reply.Code == 0 {
		out.Reply = usual(out.Verdict, out.Why)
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

// stricter compares what two findings make of a message.
func stricter(a, b Verdict) bool {
	if a == Reject && b == Defer || a == Defer && b == Reject {
		return a == Reject
	}
	return a > b
}

// of is what a finding alone would make of the message.
func (r *Rules) of(f *Finding, allowed bool) Verdict {
	switch f.Class {
	case Virus:
		return r.Virus
	case Unscanned:
		return max(r.Unscanned, r.strictest(f.Hides, allowed))
	case Uninspected:
		return r.strictest(f.Hides, allowed)
	case Decided:
		return f.Asks
	case HasFile:
		return r.Files[f.Setting]
	}
	if allowed {
		return Accept
	}
	switch f.Class {
	case Spoofed:
		limit := cmp.Or(f.Asks, Reject)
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
			return min(f.Asks, Quarantine)
		}
	}
	return Accept
}

// usual are the words for a sender of whose message no stage has said more.
func usual(v Verdict, why string) mail.Reply {
	switch v {
	case Reject:
		return mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "rejected by the recipient's filter as unwanted mail: " + why}
	case Defer:
		return mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked now; try again later"}
	}
	return mail.Reply{}
}

const (
	maxReasons    = 4
	maxReasonText = 200
)

// reasons are the strongest of what speaks against a message.
func reasons(findings []Finding) string {
	against := slices.DeleteFunc(slices.Clone(findings), func(f Finding) bool { return f.Class != Opinion || f.Score <= 0 || f.Note == "" })
	slices.SortStableFunc(against, func(a, b Finding) int { return cmp.Compare(b.Score, a.Score) })
	var out []string
	for _, f := range against[:min(len(against), maxReasons)] {
		out = append(out, fmt.Sprintf("%s (%.1f)", f.Note, f.Score))
	}
	text := strings.Join(out, ", ")
	return strings.ToValidUTF8(text[:min(len(text), maxReasonText)], "")
}
