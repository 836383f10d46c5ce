package diagnose

import (
	"cmp"
	_ "embed"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

//go:embed explain_en.txt
var explainEN string

//go:embed explain_nl.txt
var explainNL string

// telling puts an explanation into words for the customer himself: what is wrong, that nothing is lost,
// and what he can do. The provider's people read them to him on the telephone.
type telling struct {
	*explaining
	book i18n.Catalog

	locale string
}

func (e *explaining) tell(locale string) {
	if locale == "" {
		return
	}
	t := telling{e, bookOf(locale), locale}
	for i := range e.out.Checks {
		t.add(&e.out.Checks[i], nil)
	}
	for i := range e.out.Domains {
		d := &e.out.Domains[i]
		for j := range d.Checks {
			t.add(&d.Checks[j], d)
		}
	}
	e.out.Says = t.book["well"]
	for _, c := range e.out.Checks {
		if c.Verdict == e.out.Verdict && c.Verdict != wire.OK && c.Verdict != wire.Skipped {
			e.out.Says = c.Says
			break
		}
	}
}

// tellOut says to the customer what keeps his mail from leaving.
func tellOut(checks []wire.Check, locale string) {
	if locale == "" {
		for i := range checks {
			checks[i].Said = "" // it stands in what was found
		}
		return
	}
	book := bookOf(locale)
	inCase := slices.ContainsFunc(checks, func(c wire.Check) bool { return c.Name == "case" })
	for i := range checks {
		c := &checks[i]
		key := "out-" + c.Name + "-" + string(c.Verdict)
		switch {
		case c.Name != "refused":
		case c.Verdict == wire.Warn && inCase && strings.Contains(c.Said, " while case "): // that does not pass by itself
			key = "out-for-case-warn"
		case c.Verdict == wire.Warn && strings.HasPrefix(c.Said, "454 "):
			key = "out-guesses-warn"
		case c.Verdict == wire.Warn && strings.HasPrefix(c.Said, "535 "):
			key = "out-device-warn"
		case c.Verdict == wire.Warn && strings.HasPrefix(c.Said, "450 4.1.2 "): // DNS does not know the domain: that may go on for days
			key = "out-no-domain-warn"
		case c.Verdict == wire.Warn && strings.HasPrefix(c.Said, "5"): // it was not trusted then, and is again
			key = "out-forgiven-warn"
		case c.Verdict == wire.Bad && strings.HasPrefix(c.Said, "535 "):
			key = "out-password-bad"
		case strings.HasPrefix(c.Said, "4") || strings.HasPrefix(c.Said, "535 "): // nothing is lost, and nobody has a bounce
			key = "out-put-off-" + string(c.Verdict)
		}
		if c.Says = book[key]; c.Says == "" {
			c.Says = book["skip"]
		}
		if c.Do = book[key+"-do"]; c.Verdict != wire.Warn && c.Verdict != wire.Bad {
			c.Said = ""
		}
	}
}

// sayOut is what the customer hears of all that, in one sentence.
func sayOut(checks []wire.Check, worst wire.Verdict, locale string) string {
	if locale == "" {
		return ""
	}
	for _, c := range checks {
		if c.Verdict == worst && (worst == wire.Warn || worst == wire.Bad) {
			return c.Says
		}
	}
	return bookOf(locale)["out-well"]
}

func bookOf(locale string) i18n.Catalog {
	if locale == string(directory.LocaleNL) {
		return i18n.Parse(explainNL)
	}
	return i18n.Parse(explainEN)
}

// words are what a sentence is chosen by and filled with.
type words struct {
	key    string // without one: the check's name and verdict
	do     string // another one's advice
	age    time.Duration
	n      int    // what it counts
	said   string // by somebody else, or an operator's reason
	domain string

	from, to string // of a forward
}

// add writes the sentences of a check. d is the domain that it is about; nil: the whole account.
func (t *telling) add(c *wire.Check, d *wire.DomainCheck) {
	w := t.words(c, d)
	key := cmp.Or(w.key, c.Name+"-"+string(c.Verdict))
	fill := []string{"count", strconv.Itoa(w.n), "age", t.age(w.age), "waiting", t.waiting(), "percent", strconv.Itoa(t.percent()),
		"route", t.route.Host, "former", t.former(), "now", place(t.route), "port", strconv.Itoa(int(cmp.Or(t.route.Port, 25))), "domain", cmp.Or(w.domain, t.about(c, d)), "from", w.from, "to", w.to}
	var ok bool
	if c.Says, ok = t.book.Translate(key, fill...); !ok {
		c.Says = t.book["skip"]
	}
	c.Do, _ = t.book.Translate(cmp.Or(w.do, key)+"-do", fill...)
	c.Said = w.said
}

// former is where his mail went before the route was changed.
func (t *telling) former() string {
	if t.moved == nil {
		return ""
	}
	return place(t.moved.from)
}

// place is a route as people tell it: the port that all use goes without saying.
func place(r directory.Route) string {
	r.TLS = ""
	if r.Port == directory.DefaultPort {
		r.Port = 0
	}
	return r.String()
}

// about names the domain that a finding is about: one that stands for the account is that of the first
// domain with the same.
func (t *telling) about(c *wire.Check, d *wire.DomainCheck) string {
	if d != nil {
		return string(d.Domain)
	}
	for i := range t.out.Domains {
		for _, one := range t.out.Domains[i].Checks {
			if one.Name == c.Name && one.Verdict == c.Verdict {
				return string(t.out.Domains[i].Domain)
			}
		}
	}
	return string(t.acct.Login)
}

func (t *telling) waiting() string {
	if t.queue.Messages == 0 {
		return t.book["waiting-none"]
	}
	name := "waiting"
	if t.turned.last != nil { // then something is lost to him, unless it is sent again
		name = "waiting-less"
	}
	s, _ := t.book.Translate(name, "count", strconv.FormatInt(t.queue.Messages, 10))
	return s
}

func (t *telling) percent() int {
	if t.limit <= 0 {
		return 0
	}
	return int(100 * t.use.Bytes / t.limit)
}

func (t *telling) age(d time.Duration) string {
	name, n := "days", int(d.Hours()/24)
	switch {
	case d < 2*time.Minute:
		name = "seconds"
	case d < 2*time.Hour:
		name, n = "minutes", int(d.Minutes())
	case d < 48*time.Hour:
		name, n = "hours", int(d.Hours())
	}
	s, _ := t.book.Translate(name, "n", strconv.Itoa(n))
	return s
}

func (t *telling) ago(at mail.Time) time.Duration { return max(0, mail.At(t.now).Sub(at)) }

// words finds what a check's own name and verdict do not tell.
func (t *telling) words(c *wire.Check, d *wire.DomainCheck) words {
	wrong := c.Verdict == wire.Warn || c.Verdict == wire.Bad
	switch c.Name {
	case "account":
		return words{said: t.acct.Inactive}
	case "domains", "mx":
		return t.ofMX(c, d)
	case "hold":
		return t.ofHold(c)
	case "server":
		if t.partly() && c.Verdict == wire.Bad {
			return words{key: "server-foreign", age: t.ago(t.left.since), said: t.left.reply.String(), do: "server-relay", domain: string(t.left.domain)}
		}
		if t.trouble == nil && c.Verdict == wire.Warn {
			return words{key: "server-unknown", to: string(t.left.unknown.Address), said: t.left.unknown.LastReply.String()}
		}
		if t.trouble != nil && c.Verdict == wire.Bad {
			w := words{age: t.ago(t.trouble.Since), said: t.trouble.Rejection.Reply.String(), do: "server-" + aboutOf(t.trouble.Rejection)}
			if w.domain = string(t.foreign()); w.domain != "" {
				w.key = "server-foreign"
			}
			if t.moved != nil {
				w.do = "port25-moved"
			}
			return w
		}
	case "route":
		if c.Verdict == wire.Bad && (d == nil && t.route == (directory.Route{}) || d != nil && d.Route == "") {
			return words{key: "route-none"}
		}
		if t.untried != nil && c.Verdict == wire.Warn && d == nil {
			return words{key: "route-untried", age: t.ago(t.untried.at)}
		}
		if t.moved != nil && wrong {
			w := words{key: "route-moved", age: t.ago(t.moved.at), domain: string(t.foreign())}
			if w.domain != "" {
				w.key, w.do, w.said = "route-foreign", "route-moved", t.trouble.Rejection.Reply.String()
			}
			return w
		}
	case "port25":
		return t.ofProbe(c)
	case "open-relay", "complaint":
		return t.ofCase()
	case "last-attempt":
		return t.ofAttempt(wrong)
	case "returned":
		if t.back == 0 && c.Verdict == wire.Warn {
			return words{key: "returned-letters"}
		}
		return words{n: t.back, age: max(0, t.backUntil.Sub(mail.At(t.now)))}
	case "forwards":
		if t.dead != nil {
			return words{n: t.dead.times, said: t.dead.words, from: string(t.dead.from), to: string(t.dead.to)}
		}
	case "recipient":
		w := words{to: string(t.nobody.to)}
		if t.nobody.listed {
			w.key = "recipient-unlisted"
		}
		return w
	case "refused":
		return words{n: int(t.turned.times), age: t.ago(t.turned.last.At), said: i18n.Causes(t.locale)[string(t.turned.why)]}
	case "next-attempt", "queue", "presence":
		return t.ofWaiting(c)
	case "quota":
		if t.filledByMailbox() && wrong {
			return words{do: "quota-box"}
		}
	case "quarantine":
		return words{n: t.kept}
	}
	return words{}
}

// ofMX is about the MX records of a domain, or of all.
func (t *telling) ofMX(c *wire.Check, d *wire.DomainCheck) words {
	if d == nil {
		var wrong []*wire.DomainCheck
		for i := range t.out.Domains {
			for _, one := range t.out.Domains[i].Checks {
				if one.Name == "mx" && (one.Verdict == wire.Warn || one.Verdict == wire.Bad) {
					wrong = append(wrong, &t.out.Domains[i])
				}
			}
		}
		switch {
		case len(t.out.Domains) == 0:
			return t.ofNoDomain()
		case len(wrong) > 1 && !slices.ContainsFunc(wrong, func(d *wire.DomainCheck) bool { return len(d.MX) > 0 || !noMX(d) }):
			return words{key: "domains-without"}
		case len(wrong) > 1:
			return words{key: "domains-several"}
		case len(wrong) == 0 && t.bypassed != "":
			return words{key: "domains-bypass", domain: string(t.bypassed)}
		case len(wrong) == 0:
			return words{}
		}
		d = wrong[0]
	}
	key := "mx-" + string(c.Verdict)
	if len(d.MX) == 0 && c.Verdict == wire.Bad {
		key = "mx-none"
	} else if len(d.MX) == 0 && c.Verdict == wire.Warn {
		key = "mx-unknown"
	}
	return words{key: key, domain: string(d.Domain)}
}

// noMX reports a domain that surely has no MX records: that they could not be looked up is no more than a warning.
func noMX(d *wire.DomainCheck) bool {
	return slices.ContainsFunc(d.Checks, func(c wire.Check) bool { return c.Name == "mx" && c.Verdict == wire.Bad })
}

func (t *telling) ofHold(c *wire.Check) words {
	h, key := t.queue.Hold, "hold-bad"
	if h == nil && t.sus != nil {
		h, key = &t.sus.Hold, "hold-pause"
	}
	switch {
	case c.Verdict == wire.OK:
		return words{}
	case queues.IsHoldActive(h, mail.At(t.now)):
		return words{key: key, age: t.ago(h.At), said: holdReason(h, t.locale)}
	}
	return words{key: "hold-some", n: int(t.out.Queue.HeldMessages)}
}

// holdReason returns the reason to quote to the customer. The server writes its own reasons in English, after disk
// damage or for an unreadable record, so they are omitted from Dutch text.
func holdReason(h *spool.Hold, locale string) string {
	if locale == string(directory.LocaleNL) && (h.By == "" || h.By == "salvage") {
		return ""
	}
	return h.Reason
}

func (t *telling) ofProbe(c *wire.Check) words {
	var timeout net.Error
	switch {
	case c.Verdict != wire.Bad || t.probe == nil:
		return words{}
	case t.moved != nil:
		return words{key: "port25-moved"}
	case t.probe.Err == nil:
		return words{key: "port25-refused", said: t.probe.banner}
	case t.online.LastEvent != 0 && !t.online.Online: // whoever refuses at that address, his line is down
	case !(errors.As(t.probe.Err, &timeout) && timeout.Timeout()) && strings.Contains(t.probe.Err.Error(), "refused"):
		return words{key: "port25-closed"}
	}
	return words{key: "port25-silent"}
}

func (t *telling) ofAttempt(wrong bool) words {
	w, said := words{age: t.ago(t.queue.LastAttempt)}, t.queue.LastReason
	answered := reply(said, '4') || reply(said, '5')
	if wrong {
		w.said = said
	}
	switch {
	case t.busy() && wrong:
		if w.key = "last-attempt-again"; !answered {
			w.do = "last-attempt-bad"
		}
	case t.busy():
		w.key = "last-attempt-busy"
	case t.failed() && answered:
		w.key = "last-attempt-refused"
	case t.failed() && t.offline():
		w.key = "last-attempt-bad"
	case wrong && reply(said, '5') && !t.left.permanent: // nothing of it is kept
		w.key = "last-attempt-returned"
	}
	return w
}

// ofWaiting is about what waits, and when it goes on.
func (t *telling) ofWaiting(c *wire.Check) words {
	q, now := &t.queue, mail.At(t.now)
	switch {
	case c.Name == "presence" && t.unknown != nil:
		return words{key: "presence-unknown"}
	case c.Name == "presence":
		since := t.online.Since
		if missed, silent := t.online.TimedOutSession(); silent {
			since = missed.LastSeen
		}
		return words{age: t.ago(since)}
	case c.Name == "queue" && q.Messages == 0:
		return words{key: "queue-none"}
	case c.Name == "queue" && t.out.Queue != nil:
		return words{age: max(0, t.now.Sub(t.out.Queue.Oldest))}
	case c.Verdict == wire.Warn && c.Name == "next-attempt" && q.Hold == nil && t.sus == nil && t.lent != 0:
		return words{key: "next-attempt-lent"}
	case c.Name == "queue" || c.Verdict != wire.OK || q.Messages == 0:
		return words{}
	case t.busy() && t.underWay().Verdict != wire.OK:
		return words{key: "last-attempt-again"}
	case t.busy():
		return words{key: "last-attempt-busy"}
	case q.Next <= now:
		return words{key: "next-attempt-due"}
	}
	return words{key: "next-attempt-later", age: q.Next.Sub(now)}
}

// aboutOf is how sentences call what a server that takes nothing says that about.
func aboutOf(f spool.Rejection) string {
	if a := replyclass.RefineClass(replyclass.Class(f.Category), f.Reply); remedies[a] != "" {
		return a.String()
	}
	return replyclass.AllMail.String()
}
