package api

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// since is how long ago t was.
func (e *outlook) since(t mail.Time) string   { return e.lasting(t) + " ago" }
func (e *outlook) lasting(t mail.Time) string { return ago(max(0, e.now.Sub(t))) }

// quoting adds what the customer himself may read as it stands: others' words, a name or an address. The rest of
// a finding is for operators, and in English.
func quoting(c wire.Check, words string) wire.Check {
	c.Said = words
	return c
}

// focus is about the message that was asked about.
func (e *outlook) focus() ([]wire.Check, error) {
	var out []wire.Check
	for i := range e.queues {
		w := &e.queues[i]
		m := w.asked
		switch {
		case m == nil:
		case m.Hold != nil:
			out = append(out, quoting(verdict("message", wire.Bad, fmt.Sprintf("let it go: bsmtpd queue release %s", m.ID), "the message for %s has been held by %s for %s: %s",
				m.To[0].Address, m.Hold.By, e.lasting(m.Hold.At), m.Hold.Reason), m.Hold.Reason))
		case w.paused != nil:
			out = append(out, quoting(verdict("message", wire.Bad, "let it go on: "+w.resumes, "the message for %s waits, for delivery there has been stopped by %s for %s: %s",
				m.To[0].Address, w.paused.By, e.lasting(w.paused.At), w.paused.Reason), w.paused.Reason))
		default:
			out = append(out, quoting(verdict("message", wire.Warn, "it is tried again by itself; the other server's words say what it wants", "the message for %s has waited for %s, after %s: %s",
				m.To[0].Address, e.lasting(m.Arrived), plural(w.tried(m), "attempt"), w.words()), cmp.Or(w.last.String(), w.LastWords)))
		}
	}
	return out, nil
}

func (e *outlook) active() ([]wire.Check, error) {
	if e.acct.Inactive != "" {
		return []wire.Check{quoting(verdict("account", wire.Bad, fmt.Sprintf("make it active again: bsmtpd account set %s --active", e.acct.Login), "account %s is closed, and sends nothing: %s", e.acct.Login, e.acct.Inactive), e.acct.Inactive)}, nil
	}
	if strings.EqualFold(e.of, string(e.acct.Login)) {
		return []wire.Check{verdict("account", wire.OK, "", "account %s is active", e.acct.Login)}, nil
	}
	return []wire.Check{verdict("account", wire.OK, "", "%s belongs to account %s, which is active", e.of, e.acct.Login)}, nil
}

// sender is what people call a client: not all of them are servers.
func sender(c relay.Client) string {
	if c.Server == "" {
		return fmt.Sprintf("account %s (by its password)", c.Login)
	}
	return "server " + c.String()
}

// concerns reports a server that may have to do with what was asked: of one message, the server that has sent it.
func (e *outlook) concerns(c relay.Client) bool {
	for i := range e.queues {
		if m := e.queues[i].asked; m != nil {
			return m.Sender.Server == c.Server
		}
	}
	return true
}

// trusted has a line for each server that something speaks against.
func (e *outlook) trusted() ([]wire.Check, error) {
	var out []wire.Check
	var err error
	for s := range e.s.deps.Node.Relay().Standings(e.acct.Login, &err) {
		status := s.At(e.now)
		if status == relay.Safe || !e.concerns(s.Client) {
			continue
		}
		found := fmt.Sprintf("%s has been %s for %s", sender(s.Client), status, e.lasting(s.Since))
		if s.Why != "" {
			found += ": " + s.Why
		}
		if s.By != "" {
			found += ", says " + s.By
		}
		if n := len(s.Heard); n > 0 && s.Heard[n-1].Words != "" {
			found += fmt.Sprintf("; the latest: %s (%s)", s.Heard[n-1].Words, e.since(s.Heard[n-1].At))
		}
		server := s.Client.Server
		if server == "" {
			server = passwordServer
		}
		advice := fmt.Sprintf("find out what sends it there, and stop that; then: bsmtpd relay server set %s %s safe", s.Client.Login, server)
		if status == relay.Unsafe {
			advice = fmt.Sprintf("find out what sends it there, and stop that; take out what is spam of the mail that is held, for the rest leaves then: bsmtpd relay server set %s %s safe", s.Client.Login, server)
			if a, err := netip.ParseAddr(server); err == nil {
				advice = fmt.Sprintf("mail that it brings to other customers by port 25 is judged like a stranger's, and refused after \"bsmtpd block add %s\"; %s", a, advice)
			}
			out = append(out, quoting(verdict("server", wire.Bad, advice, "%s. It may send nothing by the relay, and its mail here is held", found), s.Client.String()))
			continue
		}
		out = append(out, quoting(verdict("server", wire.Bad, advice, "%s. It may send little to people whom it did not know, until %s", found, relay.Moment(s.Ends(e.now))), s.Client.String()))
	}
	if len(out) == 0 {
		out = append(out, verdict("server", wire.OK, "", "nothing speaks against the servers of the account"))
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return out, err
}

func (e *outlook) limits() ([]wire.Check, error) {
	all, err := e.s.deps.Node.Relay().Limits(e.acct.Login, e.s.deps.Relay.Plan(e.acct), e.now)
	if err != nil {
		return nil, err
	}
	var out []wire.Check
	none := "no limit is reached"
	for _, l := range all {
		if l.Until == 0 {
			continue
		}
		if l.Server != "" { // that it is suspect is told already
			none = fmt.Sprintf("no limit of the account is reached; %s may write to new people again after %s", l.Of, relay.Moment(l.Until))
			continue
		}
		what := fmt.Sprintf("%d messages in 5 minutes", l.Used)
		if l.Name == relay.LimitVolume {
			what = mail.Size(l.Used).String() + " this month"
		}
		if l.Of != "" {
			what += " (" + l.Of + ")"
		}
		out = append(out, verdict("limit", wire.Bad, "the rest waits on the customer's server, which sends it then; see bsmtpd relay limits "+string(e.acct.Login),
			"the account has sent %s, as much as it may until %s", what, relay.Moment(l.Until)))
	}
	if len(out) == 0 {
		out = append(out, verdict("limit", wire.OK, "", "%s", none))
	}
	return out, nil
}

// Refusals are worth a look for a day, and the latest of them alone. Of those for now nothing need be done, unless they
// go on: servers that were put off come again within this time (Postfix after 67 minutes at most).
const (
	refusalsLast = 24 * time.Hour
	maxRefusals  = 5
	comesAgain   = 2 * time.Hour
)

func (e *outlook) refusals() ([]wire.Check, error) {
	all, err := e.s.deps.Node.Relay().Refusals(e.acct.Login)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	var out []wire.Check
	for _, r := range all[:min(len(all), maxRefusals)] {
		if e.now.Sub(r.At) > refusalsLast {
			break
		}
		v, device := wire.Warn, byPassword(&r)
		if r.Reply.Permanent() && !device && !guessed(&r) && !e.forgiven(&r) {
			v = wire.Bad
		}
		heard, advice := r.Reply.String(), refusalAdvice(&r)
		if v == wire.Warn && r.Reply.Permanent() && !waits(&r) {
			advice = "it may send again; its users have that mail back, and must send it anew"
		}
		if r.To != "" {
			heard += " (for " + string(r.To) + ")"
		}
		found := fmt.Sprintf("%s heard, %s, the last time %s: %s", sender(r.Client), plural(r.Times, "time"), e.since(r.At), heard)
		if waits(&r) && (e.now.Sub(r.At) > comesAgain || !device && e.takenSince(&r)) {
			v, advice, found = wire.OK, "", "it was put off, and that is over: "+found
		}
		out = append(out, quoting(verdict("refused", v, advice, "%s", found), heard))
	}
	if out = append(out, e.astray()...); len(out) == 0 {
		out = append(out, verdict("refused", wire.OK, "", "nothing was refused in the last day"))
	}
	return out, nil
}

// astray is about a server of the customer that brings mail for the world to the MX: there it is a stranger, though it
// is registered.
func (e *outlook) astray() []wire.Check {
	for one := range e.turnedAway() {
		c, ours, err := e.s.deps.Node.Relay().ByAddress(one.Client)
		if err != nil || !ours || c.Login != e.acct.Login || strings.Contains(one.Reply+one.Reason, notRegistered) || !strings.Contains(one.Reply+one.Reason, "relay access denied") ||
			e.takenSince(&relay.Refusal{At: one.At, From: one.From}) {
			continue
		}
		heard := one.Reply
		return []wire.Check{quoting(verdict("refused", wire.Bad, "it brings mail for the world to the port where mail for customers comes in, mostly 25: let it use that of the relay, mostly 587",
			"%s heard, the last time %s: %s", sender(c), e.since(one.At), heard), heard)}
	}
	return nil
}

const (
	maxNamed      = 3                               // domains of an account in whose names strangers are looked for
	notRegistered = "ask your provider to register" // is what these hear
)

// strangers are servers that have wanted to send in the account's name, and that nobody has registered:
// a customer's second line has another address, and so has his first after a change.
func (e *outlook) strangers() ([]wire.Check, error) {
	var out []wire.Check
	var seen []netip.Addr
	for one := range e.turnedAway() {
		heard := one.Reply + one.Reason
		knocks := strings.Contains(heard, notRegistered) // at the relay; whoever forges his name hears the same at the MX
		if !knocks && !(strings.Contains(heard, "relay access denied") && e.isHis(one.Client)) || slices.Contains(seen, one.Client) || len(seen) == maxRefusals {
			continue
		}
		if _, ours, err := e.s.deps.Node.Relay().ByAddress(one.Client); ours || err != nil {
			continue // by now
		}
		seen = append(seen, one.Client)
		advice := fmt.Sprintf("if it is the customer's, register it: bsmtpd relay server add %s %s", e.acct.Login, one.Client)
		if !knocks {
			advice += "; and let it send to the port of the relay, mostly 587, not to that where mail for customers comes in"
		}
		out = append(out, quoting(verdict("stranger", wire.Warn, advice,
			"%s has wanted to send as %s, %s, and is not registered", one.Client, one.From, e.since(one.At)), fmt.Sprintf("%s (%s)", one.Client, one.From)))
	}
	return out, nil
}

// isHis reports an address of the customer's line.
func (e *outlook) isHis(a netip.Addr) bool {
	dir := e.s.deps.Node.Directory()
	if login, err := dir.ByAddress(a); err == nil && login == e.acct.Login {
		return true
	}
	now, life := e.s.sessions()
	p, err := dir.Presence(e.acct.Login, now, life)
	return err == nil && slices.ContainsFunc(p.Sessions, func(s directory.Session) bool { return s.Live() && s.Address == a })
}

// turnedAway are attempts of the last day to send in the account's name, that were refused before anybody knew whose
// they are. They are hints: the history itself tells of its damage.
func (e *outlook) turnedAway() iter.Seq[*history.Entry] {
	return func(yield func(*history.Entry) bool) {
		domains, _ := e.s.deps.Node.Directory().DomainsOf(e.acct.Login)
		for _, d := range domains[:min(len(domains), maxNamed)] {
			page, err := e.s.deps.Node.History().Search(&history.Query{All: true, From: history.NewPattern("@" + string(d.Name)), State: history.StateRefused,
				Since: e.now.Add(-refusalsLast)}, history.Cursor{}, pageRows)
			if err != nil {
				return
			}
			for i := range page.Entries {
				if !yield(&page.Entries[i]) {
					return
				}
			}
		}
	}
}

// takenSince reports whether mail of that sender, and to that recipient if one was named, was taken after all.
func (e *outlook) takenSince(r *relay.Refusal) bool {
	q := &history.Query{Login: e.acct.Login, Way: history.Sent, Since: r.At, From: history.NewPattern(string(r.From)),
		Verdicts: 1<<history.Accept | 1<<history.Tag}
	if r.To != "" {
		q.To = history.NewPattern(string(r.To))
	}
	page, err := e.s.deps.Node.History().Search(q, history.Cursor{}, 1)
	return err == nil && len(page.Entries) > 0 // a hint; the history itself tells of its damage
}

// forgiven reports whether the sender was not trusted when it was refused, and is again: that is over.
func (e *outlook) forgiven(r *relay.Refusal) bool {
	s, err := e.s.deps.Node.Relay().Standing(r.Client)
	return err == nil && s != nil && s.At(e.now) == relay.Safe && s.Since > r.At
}

// waits reports a refusal after which the mail stays on the customer's server: one for now, or of its password.
func waits(r *relay.Refusal) bool { return r.Reply.Temporary() || r.Reply.Code == 535 }

// byPassword reports somebody who could not log in with the account's own name: others may, so that their mail leaves
// does not mean that it is over.
func byPassword(r *relay.Refusal) bool {
	return r.Client.Server == "" && (r.Reply.Code == 535 || r.Reply.Code == 454)
}

// guessed reports a wrong password that may be a stranger's.
func guessed(r *relay.Refusal) bool { return strings.HasSuffix(r.Reply.Text, relay.FromElsewhere) }

// refusalAdvice says what to do about a reply of ours.
func refusalAdvice(r *relay.Refusal) string {
	switch s := r.Reply.Status; {
	case s == mail.Status{4, 1, 2}:
		return "look for a typing error in the address; if it is right, the server sends again when DNS works"
	case r.Reply.Code == 454:
		return "a device at that address tries one wrong password after another, such as an old telephone, and all others there have to wait: set the right password on it, or switch it off; then they can log in again within minutes"
	case byPassword(r):
		return fmt.Sprintf("a telephone, scanner or mail program at that address has another password: set the right one there. If nobody knows it: bsmtpd account password %s --generate, and then on all devices", r.Client.Login)
	case guessed(r):
		return "if the customer's server has moved there, set the right password on it; else somebody guesses, and nothing is to be done"
	case r.Reply.Code == 535:
		return fmt.Sprintf("its password is another one, and its mail waits there: set the right one on that server, or make a new one: bsmtpd relay server password %s %s", r.Client.Login, r.Client.Server)
	case r.Reply.Temporary():
		return "the server keeps it and sends it again; if it does not, it has no queue, and must get one"
	case s == mail.Status{5, 3, 4}:
		return "send large files by another way, or in parts"
	case s[1] == 7:
		return "the server will not send it again: its user has a bounce, and must send it anew when the cause is gone"
	}
	return "the words say what is wrong with the message or its address; its user has a bounce"
}

// maxWaiting are the queues that are told of one by one.
const maxWaiting = 5

func (e *outlook) waiting() ([]wire.Check, error) {
	if len(e.queues) == 0 {
		return []wire.Check{verdict("queue", wire.OK, "", "all that was taken has left")}, nil
	}
	var out []wire.Check
	for i := range e.queues[:min(len(e.queues), maxWaiting)] {
		w := &e.queues[i]
		found := fmt.Sprintf("%s for %s, the oldest from %s", plural(w.messages, "message"), w.Name[len("out/"):], e.since(w.oldest))
		switch {
		case w.held > 0:
			advice := "let them go: bsmtpd queue release --queue " + string(w.Name) + " --state hold"
			if w.hold.By == relay.Holder {
				advice = "they leave when the server may send again"
			}
			out = append(out, quoting(verdict("queue", wire.Bad, advice, "%s; %d held by %s: %s", found, w.held, w.hold.By, cmp.Or(w.hold.Reason, "no reason was given")), string(w.Name[len("out/"):])))
		case w.paused != nil:
			out = append(out, quoting(verdict("queue", wire.Bad, "let them go on: "+w.resumes, "%s; delivery there has been stopped by %s for %s: %s",
				found, w.paused.By, e.lasting(w.paused.At), cmp.Or(w.paused.Reason, "no reason was given")), string(w.Name[len("out/"):])))
		case w.Failing || w.last.Code != 0:
			out = append(out, quoting(verdict("queue", wire.Warn, "they are tried again by themselves; to try now: bsmtpd queue retry "+string(w.Name), "%s; the other side: %s", found, w.words()),
				strings.TrimSuffix(string(w.Name[len("out/"):])+": "+cmp.Or(w.last.String(), w.LastWords), ": ")))
		default:
			out = append(out, verdict("queue", wire.OK, "", "%s, on their way", found))
		}
	}
	if more := len(e.queues) - maxWaiting; more > 0 {
		out = append(out, verdict("queue", wire.OK, "", "and mail for %s more", plural(more, "domain")))
	}
	if e.partial {
		out = append(out, verdict("queue", wire.Skipped, "", "there is more mail than was looked at: the first %d messages of all customers", maxLookedAt))
	}
	return out, nil
}

func (e *outlook) senders() ([]wire.Check, error) {
	var names []string
	var err error
	for s := range e.s.deps.Node.Relay().Servers(e.acct.Login, &err) {
		names = append(names, s.Name)
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	if len(names) == 0 {
		return []wire.Check{verdict("sender", wire.Warn, fmt.Sprintf("register the server: bsmtpd relay server add %s ADDRESS", e.acct.Login),
			"no server of the account is registered: who does not log in hears \"554 5.7.1 relay access denied\"")}, nil
	}
	return []wire.Check{verdict("sender", wire.OK, "", "these may send: %s; others must log in", join(names, 5))}, nil
}

// join names the first few.
func join(names []string, most int) string {
	text := ""
	for i, n := range names[:min(len(names), most)] {
		if i > 0 {
			text += ", "
		}
		text += n
	}
	if more := len(names) - most; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
