package filter

import (
	"context"
	"fmt"
	"hash/fnv"
	"strings"
	"time"

	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/mail"
)

// Words for whoever must come again.
var (
	tooManyMessages = mail.Reply{Code: 450, Status: mail.Status{4, 7, 1}, Text: "too many messages from your address within a minute; try again later"}
	askAgain        = mail.Reply{Code: 450, Status: mail.Status{4, 7, 1}, Text: "recipient verification in progress; try again in a few minutes"}
	notNow          = mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked now; try again later"}
	greylist        = mail.Reply{Code: 452, Status: mail.Status{4, 7, 1}, Text: "your server is greylisted; try again in 5 minutes"}
)

func (v *Visit) rated(context.Context) error {
	if v.known || v.set.Messages == 0 {
		return nil
	}
	allow := v.f.sent.Allow
	if v.trial != nil {
		allow = v.f.sent.Allows
	}
	if allow(time.Now(), v.client, perMinute(v.set.Messages)) {
		return nil
	}
	return v.refuse("messages", tooManyMessages, "")
}

func (v *Visit) outlawed(ctx context.Context) error {
	a, err := v.listed(ctx, "", v.question("", nil))
	if err != nil || !a.Blocked() || !a.Entry.Final {
		return err
	}
	return v.refuse("blocked", blockedBy(a.Entry), why(a.Entry))
}

// blocked asks the lists of people, and then those of DNS: whom somebody here allows is in none
// of them.
func (v *Visit) blocked(ctx context.Context, who *addressee) error {
	a, err := v.listed(ctx, who.account.Login, v.question(who.domain, nil))
	refuse := v.refuse
	if err == nil && a.Unproven != nil { // it may be allowed, if it is from there
		proven, open := v.proven(ctx)
		a, err = v.listed(ctx, who.account.Login, v.question(who.domain, proven))
		if len(open) > 0 {
			refuse = v.putOff
		}
	}
	switch {
	case err != nil:
		return err
	case a.Unproven != nil && who.rules != nil: // a signature may still prove it
		who.trusted = true
		return nil
	case a.Blocked():
		return refuse("blocked", blockedBy(a.Entry), why(a.Entry))
	case a.Allowed():
		who.allowed = true
		return nil
	}
	if reply, is := v.onBlockLists(ctx); is {
		return refuse("block_list", reply, "")
	}
	return nil
}

// putOff is refuse where DNS does not say now whether the sender is one whom somebody allows.
func (v *Visit) putOff(reason string, r mail.Reply, why string) error {
	return v.refuse(reason, notNow, "temporary DNS failure while checking the allowlist: "+strings.TrimPrefix(why+"; ", "; ")+r.Text)
}

// onBlockLists reports whether DNS block lists have the client, and what it is told then.
func (v *Visit) onBlockLists(ctx context.Context) (mail.Reply, bool) {
	if v.known {
		return mail.Reply{}, false
	}
	s := v.f.blocked.Ask(ctx, v.client)
	if s.Sum < v.set.RefuseAt {
		return mail.Reply{}, false
	}
	return mail.Reply{Code: 550, Status: mail.Status{5, 7, 1},
		Text: fmt.Sprintf("IP address %s is on DNS blocklists: %s; contact the lists to request removal", v.client, strings.Join(s.Lists, ", "))}, true
}

// exists finds out whether the recipient is known to the customer's server, as far as the
// customer wants that (F1, F2, F3, F17).
func (v *Visit) exists(ctx context.Context, who *addressee) error {
	login, mode := who.account.Login, who.rules.Recipients
	if mode == policy.Off || who.passed {
		return nil
	}
	r, err := v.f.notes.Recipient(login, who.to)
	if err != nil {
		return err
	}
	r = r.Since(who.changed)
	standing, words, unlisted := r.Standing(), r.Heard.Words, false
	if mode == policy.Listed && who.isUnlisted(r) {
		standing, unlisted = learned.Unknown, true
	}
	if standing == learned.Known {
		v.tried(who, true)
		return nil
	}
	asks := mode != policy.Listed && v.asks(r, mode, login)
	by, at, err := v.f.notes.Harvests(v.client, login, who.domain)
	if err != nil {
		return err
	}
	by = by && !v.known // through a server of our own the whole world may come
	turn := hasTurn(who.to, v.f.deps.Now())
	if standing != learned.Unknown && !asks && (r.Domain.Server.Habit == learned.TakesAll || turn) {
		return nil
	}
	switch {
	case by || at:
		return v.harvested(ctx, who, standing, asks && (!by || turn))
	case unlisted:
		return v.unlisted(ctx, who)
	case standing == learned.Unknown:
		return v.unknown(who, words)
	case !asks:
		return nil
	}
	return v.asked(ctx, who)
}

// hasTurn reports whether it is the hour in which a name that nobody knows is looked at although a
// network tries many: one in four. Else whoever has such a neighbour would never get through. Which
// of four it is changes, for there are servers that try again every four hours.
func hasTurn(to mail.Address, now mail.Time) bool {
	hour, sum := now.Std().Unix()/3600, fnv.New32a()
	fmt.Fprint(sum, hour/4, to)
	return int64(sum.Sum32()>>30) == hour%4
}

// harvested is the answer while somebody tries many names. He learns nothing from it: unknown
// ones get the same as those that nobody has asked for. Others write to such a domain, too; so
// for them the server is asked behind their back (ask), and they get through when they try again;
// or at once, in their turn, where it says of no name whether it exists.
func (v *Visit) harvested(ctx context.Context, who *addressee, standing learned.Standing, ask bool) error {
	if standing == learned.Unknown {
		v.tried(who, false)
	} else if ask && v.trial == nil {
		turn := hasTurn(who.to, v.f.deps.Now())
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		if !turn {
			cancel()
		}
		found := v.f.servers.Ask(ctx, who.account.Login, who.to)
		if turn && found.Outcome > probe.NoSuchUser && found.Reply.Code != 0 { // else it was not even asked
			return v.answered(who, found)
		}
	}
	return v.refuse("harvest", askAgain, "too many attempts to reach unknown recipients")
}

// asks reports whether the customer's server is to be asked now. Most customers are offline
// for most of the day, and their mail must not wait for that.
func (v *Visit) asks(r learned.Recipient, mode string, login mail.Login) bool {
	if r.Domain.Server.Habit == learned.TakesAll {
		return false
	}
	if mode == policy.Required {
		return true
	}
	if r.Domain.Server.Habit == learned.Silent {
		return false
	}
	p, err := v.f.deps.Directory.Presence(login, v.f.deps.Now(), v.f.deps.Limits().SessionLifetime)
	return err == nil && p.Online
}

func (v *Visit) asked(ctx context.Context, who *addressee) error {
	if v.trial != nil {
		v.trial.note = "recipient " + string(who.to) + " would now be verified with the customer's server"
		return nil
	}
	return v.answered(who, v.f.servers.Ask(ctx, who.account.Login, who.to))
}

// peopling is how long a new server may know its postmaster alone, who comes with it: nobody is refused for that, and
// the mail waits until somebody has added its users.
const peopling = 24 * time.Hour

func (v *Visit) answered(who *addressee, found probe.Found) error {
	if found.Anew || found.Bare && v.f.isNew(who.account.Login, who.domain, who.changed) {
		return nil
	}
	switch found.Outcome {
	case probe.NoSuchUser:
		return v.unknown(who, found.Passed)
	case probe.NotYet:
		return v.refuse("asking", askAgain, "")
	case probe.Silent:
		if who.rules.Recipients == policy.Required {
			return v.refuse("asking", askAgain, "recipient verification is required, but the customer's server is unavailable: "+found.Reply.String())
		}
	case probe.Exists:
		v.tried(who, true)
	}
	return nil
}

func (v *Visit) unknown(who *addressee, words string) error {
	v.tried(who, false)
	if words != "" {
		words = ", which said: " + strings.ReplaceAll(words, "…", "...") // replies are in ASCII
	}
	return v.refuse("unknown_recipient", mail.Reply{Code: 550, Status: mail.Status{5, 1, 1},
		Text: fmt.Sprintf("<%s>: user unknown on the recipient's server%s", who.to, words)}, "")
}

// greylisted lets servers come again that nobody here knows (F4). A notification is delayed
// for nobody: who gets it has waited already.
func (v *Visit) greylisted(ctx context.Context, who *addressee) error {
	if !who.rules.Greylist || v.known || who.allowed || v.by.From.IsNull() {
		return nil
	}
	authorised := mail.Domain("")
	proven, open := v.proven(ctx)
	if len(proven) > 0 {
		authorised = proven[0]
	}
	if len(open) > 0 { // large senders would meet us as strangers with each of their networks
		if g, err := v.f.notes.Greets(who.account.Login, learned.WhoSends(open[0], v.client)); err != nil || g.Pass {
			return err
		}
	}
	greet := v.f.notes.Greylist
	if v.trial != nil {
		greet = v.f.notes.Greets
	}
	g, err := greet(who.account.Login, learned.WhoSends(authorised, v.client))
	if err != nil || g.Pass {
		return err
	}
	return v.refuse("greylist", greylist, fmt.Sprintf("greylisted: server first seen at %s; a later retry will be accepted", g.Met.First.Std().UTC().Format(time.RFC3339)))
}

// heard remembers what customers' servers answer.
type heard struct{ f *Filter }

var _ probe.Learner = heard{}

func (h heard) Heard(login mail.Login, to mail.Address, found probe.Found) {
	if found.Anew || found.Bare && h.f.isNew(login, to.Domain(), h.changed(login, to.Domain())) {
		return
	}
	standing := learned.Known
	if found.Outcome == probe.NoSuchUser {
		standing = learned.Unknown
	}
	h.told(h.f.notes.Heard(login, to, standing, found.Passed))
}

// changed is when a customer's server was last set.
func (h heard) changed(login mail.Login, domain mail.Domain) (at mail.Time) {
	if a, err := h.f.deps.Directory.Account(login); err == nil && a != nil {
		at = a.Changed
	}
	if d, err := h.f.deps.Directory.Domain(domain); err == nil && d != nil {
		at = max(at, d.Changed)
	}
	return at
}

// isNew reports a server that was set a moment ago, and has known nobody since, as far as is remembered.
func (f *Filter) isNew(login mail.Login, domain mail.Domain, changed mail.Time) bool {
	if f.deps.Now() >= changed.Add(peopling) {
		return false
	}
	who, err := f.somebody(login, domain, changed)
	return err == nil && who == ""
}

// somebody is the last of the users whom a customer's server has known since a time. Its postmaster says nothing of others.
func (f *Filter) somebody(login mail.Login, domain mail.Domain, since mail.Time) (who mail.Address, err error) {
	after := ""
	for range maxPages {
		some, err := f.deps.Memory.Recipients(login, domain, after, maxNamed, f.deps.Now())
		if err != nil {
			return "", err
		}
		for _, n := range some {
			if to := learned.AddressOf(n.Local, domain); n.Heard.Standing == learned.Known && n.Heard.Last >= since && !to.IsOffice() {
				who, since = to, n.Heard.Last
			}
		}
		if who != "" || len(some) < maxNamed {
			break
		}
		after = some[len(some)-1].Local
	}
	return who, nil
}

// Somebody implements probe.Learner.
func (h heard) Somebody(login mail.Login, domain mail.Domain) mail.Address {
	who, err := h.f.somebody(login, domain, 0)
	if err != nil {
		return ""
	}
	return who
}

// They bound the addresses that are looked at for one that a server knows: spam for made-up names may be much.
const (
	maxNamed = 200
	maxPages = 50
)

func (h heard) Shown(login mail.Login, domain mail.Domain, found probe.Found) {
	habit := learned.Answers
	switch found.Outcome {
	case probe.TakesAll:
		habit = learned.TakesAll
	case probe.Refuses, probe.Silent, probe.Unclear:
		habit = learned.Silent
	}
	h.told(h.f.notes.Shown(login, domain, habit, found.Reply.String()))
}

func (h heard) told(err error) {
	if err != nil {
		h.f.deps.Log.Warn("cannot cache a recipient verification result", "error", err)
	}
}
