package policy

import (
	"cmp"
	"maps"
	"slices"

	"bsmtpd/mail"
)

// Verdict is the action taken on a message. The numeric values are stored and must not change.
type Verdict uint8

// The verdicts, from the mildest to the strictest.
const (
	Accept     Verdict = 0
	Tag        Verdict = 1 // deliver, marked as spam
	Quarantine Verdict = 2
	Reject     Verdict = 3
	Defer      Verdict = 4 // no decision is possible now; the sender must retry
)

var verdictNames = [...]string{"accept", "tag", "quarantine", "reject", "defer"}

// String returns the name used for the verdict in commands, headers and JSON.
func (v Verdict) String() string {
	if int(v) < len(verdictNames) {
		return verdictNames[v]
	}
	return "unknown"
}

// Class is the type of a Finding.
type Class uint8

// The classes.
const (
	Scored      Class = iota // contributes to the spam score
	Virus                    // a scanner found a virus
	Unscanned                // it could not be scanned
	Spoofed                  // it falsely claims the recipient's own domain as its author
	Forged                   // it fails the author domain's DMARC policy
	Allowed                  // its authenticated sender is on an allowlist
	Forced                   // the action is fixed, whatever the settings are
	HasFile                  // it contains a file of the class named by Setting
	Uninspected              // a limit or failure prevented inspection; Hides says what it may contain
)

// Finding is one result of a filter stage.
type Finding struct {
	Stage string
	Class Class
	Score float64 // for Scored: positive indicates spam, negative ham
	// for Forged, the action that DMARC calls for; for Forced, the verdict; for Spoofed, the strictest allowed
	// verdict, if set
	Action    Verdict
	TempError bool   // a DNS failure left this uncertain, so a rejection that depends on it becomes a deferral
	Note      string // for the history and the summary header; see mail.MarkContent and, for Scored, Signal

	Abstained bool       // for Scored: the classifier lacks the language of the message
	Cause     Cause      // for Forced; the other classes imply their cause
	Virus     string     // for Virus: its name
	Hides     Hidden     // for Uninspected and Unscanned, and for Forced if a scanner could not inspect the message
	Setting   string     // for HasFile: the key of the setting that applies
	File      string     // for HasFile: the file's path within its containers; Note starts with it
	Reply     mail.Reply // the reply if this finding rejects or defers the message; Code 0 selects the default
}

// Decision is the verdict on a message for one recipient, with its reason.
type Decision struct {
	Verdict  Verdict
	Score    float64
	Reason   string     // describes the deciding findings; like Reply, it may have marked content
	Reply    mail.Reply // for Reject and Defer
	Category Category   // for quarantined and rejected mail, and for accepted mail that is marked as unscanned

	Abstained bool   // for Scored: the classifier lacks the language of the message
	Cause     Cause  // set whenever Reason is
	Files     string // the keys of the settings that block the files, separated by commas; with CauseSpam, KeyCertainSpam if that applied
	Callout   string // "ADDRESS: REPLY" if the customer's server refused a callout
}

// Category distinguishes quarantined mail that is not ordinary spam. Such mail is listed separately, because
// releasing it needs extra care.
type Category string

// The categories.
const (
	CategoryVirus     Category = "virus"
	CategoryUnscanned Category = "unscanned"
	CategoryRule      Category = "rule" // a scanner demanded quarantine, regardless of the score
	CategoryFile      Category = "file" // it contains a blocked file type
	CategorySpam      Category = ""
)

// category returns the Category of a message that is quarantined because of f.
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

// cause returns the Cause of a verdict that f decides.
func (f *Finding) cause() Cause {
	switch f.Class {
	case Virus:
		return CauseVirus
	case Unscanned, Uninspected:
		return CauseUnscanned
	case Spoofed:
		return CauseSpoofed
	case Forged:
		return CauseForged
	case HasFile:
		return CauseFile
	}
	return cmp.Or(f.Cause, CauseOther)
}

// outranks reports whether c is more serious than other.
func (c Category) outranks(other Category) bool {
	order := []Category{CategorySpam, CategoryRule, CategoryUnscanned, CategoryFile, CategoryVirus}
	return slices.Index(order, c) > slices.Index(order, other)
}

// Decide combines the findings into a Decision. The strictest verdict wins. An allowlisted sender is exempt from
// the spam checks, but not from the virus and file checks.
//
// A Reject for a virus or another finding overrides Defer, because a retry would not help. A Reject for the score
// alone does not, because the unavailable check might favor the message. A Reject becomes Defer if a failed DNS
// lookup might have shown the sender to be allowlisted and thus exempt.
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
		d := r.decideFinding(f, findings, allowed, maybeAllowed)
		category := out.Category
		outranks := d.Verdict >= Quarantine && f.category().outranks(category)
		if outranks {
			category = f.category()
		}
		bothQuarantine := d.Verdict == Quarantine && out.Verdict == Quarantine
		replacesReason := bothQuarantine && outranks
		if isStricter(d.Verdict, out.Verdict) || replacesReason {
			d.Score = out.Score
			out = d
		}
		out.Category = category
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
		out = Decision{Verdict: v, Score: out.Score, Category: out.Category, Cause: CauseSpam,
			Reason: FormatSignals(Signals(findings)), Reply: defaultReply(v, signalsForSender(findings))}
		if out.Score >= r.CertainScore && v == r.Certain && v >= Quarantine {
			out.Files = KeyCertainSpam
		}
	}
	unscanned := slices.IndexFunc(findings, func(f Finding) bool { return f.Class == Unscanned })
	if unscanned >= 0 && out.Verdict == Accept && r.Unscanned == Tag {
		out.Reason = findings[unscanned].Note
		out.Cause = CauseUnscanned
		out.Category = CategoryUnscanned
	}
	out.Reason = mail.ReplaceUnprintable(out.Reason, '?')
	if out.Reply.Code == 0 {
		out.Reply = defaultReply(out.Verdict, out.Reason)
	}
	return out
}

// decideFinding returns the decision that f, one of findings, alone requires. It has no score and no category.
func (r *Rules) decideFinding(f *Finding, findings []Finding, allowed, maybeAllowed bool) Decision {
	d := Decision{Verdict: r.verdictFor(f, allowed), Reason: f.Note, Reply: f.Reply, Cause: f.cause()}
	if f.Class == HasFile && d.Verdict >= Quarantine {
		d.Reason = r.describeFiles(findings, d.Verdict)
		d.Files = r.blockingSettings(findings, d.Verdict)
		if d.Verdict == Reject {
			d.Reply = fileRejection(d.Reason)
		}
	}
	mayBeExempt := maybeAllowed && r.verdictFor(f, true) != Reject
	isUncertain := f.TempError || mayBeExempt
	if d.Verdict == Reject && isUncertain {
		d.Verdict = Defer
		d.Reply = mail.Reply{}
	}
	return d
}

// ForComplaints returns the rules for the postmaster and abuse addresses. Complaints quote spam and its
// attachments, so such mail is quarantined, where the customer sees it, instead of rejected.
func (r *Rules) ForComplaints() *Rules {
	c := *r
	c.Spam, c.Certain = min(r.Spam, Quarantine), min(r.Certain, Quarantine)
	c.Files = maps.Clone(r.Files)
	for setting, v := range c.Files { //deterministic: each by itself
		c.Files[setting] = min(v, Quarantine)
	}
	return &c
}

// isStricter reports whether verdict a overrides b. Reject overrides Defer, despite their numeric order.
func isStricter(a, b Verdict) bool {
	if a == Reject && b == Defer || a == Defer && b == Reject {
		return a == Reject
	}
	return a > b
}

// verdictFor returns the verdict for a single finding.
func (r *Rules) verdictFor(f *Finding, allowed bool) Verdict {
	switch f.Class {
	case Virus:
		return r.Virus
	case Unscanned:
		if r.Unscanned == Tag { // it is not spam, so Decide marks it in the summary header only
			return r.strictest(f.Hides, allowed)
		}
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
			// Forwarded mail also fails DMARC. It is quarantined even under p=reject, because a rejection would go
			// unnoticed.
			return min(f.Action, Quarantine)
		}
	}
	return Accept
}

// defaultReply returns the SMTP reply for a verdict whose finding did not supply one.
func defaultReply(v Verdict, reason string) mail.Reply {
	switch v {
	case Reject:
		return mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "rejected by the recipient's filter as unwanted mail: " + reason}
	case Defer:
		return mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked now; try again later"}
	}
	return mail.Reply{}
}
