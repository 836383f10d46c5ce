package filter

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

// Visit is one message that somebody brings, from MAIL to its end.
type Visit struct {
	f      *Filter
	set    *settings
	by     policy.Visitor
	client netip.Addr
	known  bool       // one of our own: see Config.Trusted
	owner  mail.Login // the customer whose mail it is on its way to the world; empty: it comes from there
	spf    *msgauth.SPF
	seen   *msgauth.Report // what was found in the message; nil: nobody has looked
	to     []addressee
	trial  *trial // nil: this is real mail
}

// addressee is a recipient that may have the message.
type addressee struct {
	to      mail.Address
	domain  mail.Domain
	account *directory.Account
	rules   *policy.Rules // nil: his account has no filter
	changed mail.Time     // his account or domain: since then his server may be another one
	exempt  bool          // from the recipient list; see directory.Destination.Configured
	passed  bool          // his mail goes to no server of the customer: it is forwarded, or kept in the mailbox

	allowed bool // somebody wants mail from there, whoever else may block it
	trusted bool // he would be allowed if it were proven that he is who he says; lists asks again
}

// Visit begins with a message.
func (f *Filter) Visit(by policy.Visitor) *Visit {
	set, client := f.set.Load(), by.Client.Addr()
	return &Visit{f: f, set: set, by: by, client: client, known: set.trusts(client)}
}

// step lets a stage speak. What it says ends real mail, and no trial. One that fails by a bug keeps
// nobody out, for who comes again would meet the same.
func (v *Visit) step(name string, ask func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			v.f.broke(name, p)
			err = nil
		}
	}()
	if v.trial != nil {
		return v.trial.ask(name, ask)
	}
	return ask()
}

// refuse counts a refusal under a word.
func (v *Visit) refuse(reason string, r mail.Reply, why string) error {
	if v.trial != nil {
		return &policy.Refusal{Reply: r, Reason: reason, Why: why}
	}
	return v.f.refuse(reason, r, why)
}

// tried counts a recipient that the client has named.
func (v *Visit) tried(who *addressee, known bool) {
	if v.trial == nil {
		v.f.notes.Tried(v.client, who.account.Login, who.domain, known)
	}
}

// only leaves out whom Recipient has let pass, and who does not get the message after all. The
// others are in the order in which they were named.
func (v *Visit) only(to []mail.Address) error {
	n := 0
	for i := range v.to {
		if n < len(to) && v.to[i].to == to[n] {
			v.to[n] = v.to[i]
			n++
		}
	}
	if v.to = v.to[:n]; n < len(to) {
		return fmt.Errorf("recipient <%s> was not checked at RCPT", to[n])
	}
	return nil
}

// Looks reports whether somebody wants the message to be looked at.
func (v *Visit) Looks() bool {
	for i := range v.to {
		if v.to[i].rules != nil {
			return true
		}
	}
	return false
}

// question is what the lists are asked about the message.
func (v *Visit) question(domain mail.Domain, proven []mail.Domain) lists.Question {
	return lists.Question{Client: v.client, Sender: v.by.From, Domain: domain, Proven: proven, Now: v.f.deps.Now()}
}

// listed asks the lists. Damaged rows are told of elsewhere; the others count.
func (v *Visit) listed(ctx context.Context, login mail.Login, q lists.Question) (lists.Answer, error) {
	a, err := v.f.lists.Ask(ctx, login, q)
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return a, err
}

// sender is what SPF says. It is asked once, by the first who wants to know.
func (v *Visit) sender(ctx context.Context) msgauth.SPF {
	if v.spf == nil {
		spf := v.set.proof.CheckSPF(ctx, v.client, v.by.Helo, v.by.From)
		v.spf = &spf
	}
	return *v.spf
}

// proven is the domain that has sent the message, as far as its envelope proves one. open is one
// that it may yet prove: DNS has not answered.
func (v *Visit) proven(ctx context.Context) (proven, open []mail.Domain) {
	switch spf := v.sender(ctx); {
	case spf.FromHELO:
	case spf.Result == msgauth.Pass:
		return []mail.Domain{spf.Domain}, nil
	case spf.Result == msgauth.TempError:
		return nil, []mail.Domain{spf.Domain}
	}
	return nil, nil
}

// Seen says who has sent the message, and seals that. It is for those who pass it on, and looks only
// if Message has not.
func (v *Visit) Seen(ctx context.Context, text policy.Text, by *policy.Sealer) (policy.Seen, error) {
	spf, m := v.sender(ctx), msgauth.Message{Open: text.Open, PrependedHeaders: text.Ours}
	if v.seen == nil {
		p, err := v.authenticate(ctx, text)
		if err != nil {
			return policy.Seen{}, err
		}
		v.seen = &p
	}
	from := v.by.From.Domain()
	signed := slices.ContainsFunc(v.seen.DKIM, func(s msgauth.Signature) bool { return s.Result == msgauth.Pass && s.Domain == from })
	out := policy.Seen{Proven: !v.client.IsValid() || signed || spf.Result == msgauth.Pass && !spf.FromHELO}
	for _, a := range v.seen.DMARC.Authors {
		if a.DKIM || a.SPF {
			out.Authors = append(out.Authors, a.Domain)
		} else if a.Inconclusive {
			out.TempError = true
		}
	}
	if by != nil {
		var err error
		if out.Seal, err = (*msgauth.Sealer)(by).Seal(ctx, m, v.seen, time.Now()); err != nil {
			v.f.deps.Log.Warn("ARC sealing failed; forwarding the message without a seal", "domain", by.Domain, "selector", by.Selector, "error", err)
		}
	}
	return out, nil
}

// reverseTime is for the question what a client's address is called.
const reverseTime = 3 * time.Second

// name is the client's reverse name, if that leads back to its address.
func (v *Visit) name(ctx context.Context) string {
	if !v.client.IsValid() {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, reverseTime)
	defer cancel()
	names, err := v.set.dns.Names(ctx, v.client.Unmap().WithZone(""))
	if err != nil || len(names) == 0 {
		return ""
	}
	addrs, _, err := v.set.dns.Addrs(ctx, names[0])
	if err != nil || !slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == v.client.Unmap().WithZone("") }) {
		return ""
	}
	return strings.TrimSuffix(names[0], ".")
}

// blockedBy refuses the message because somebody wants none from there.
func blockedBy(e *lists.Entry) mail.Reply {
	return mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: fmt.Sprintf("mail is not accepted from %s", e.Whom)}
}

func why(e *lists.Entry) string {
	text := fmt.Sprintf("%s entry for %s, added by %s", e.Verb(), e.Whom, e.By)
	if e.Reason != "" {
		text += ": " + e.Reason
	}
	return text
}
