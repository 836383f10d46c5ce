package filter

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/net/idna"

	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
)

// spoofing finds mail that names the recipient's own domain as its author and comes from
// somewhere else (F11). What that domain has signed, or may send, is its own.
func (l *look) spoofing(ctx context.Context) {
	authors := l.authors()
	for i := range l.to {
		who := &l.to[i]
		if who.rules == nil || who.rules.Spoofing == policy.Off || !names(authors, who.domain) {
			continue
		}
		is, open := l.isFrom(ctx, who.domain)
		if is {
			continue
		}
		l.own[i] = append(l.own[i], policy.Finding{Stage: "spoofing", Class: policy.Spoofed, Open: open, Asks: l.spoofingLimit(),
			Note: fmt.Sprintf("spoofed sender: claims to be from %s but was not sent by that domain", who.domain)})
	}
}

// spoofingLimit returns the strictest verdict for a spoofed message. Mail between customers is not signed,
// so it cannot prove its author if a customer's server forwards it back. It must not bounce for that.
func (l *look) spoofingLimit() policy.Verdict {
	if l.by.Submitter != "" && len(l.view.Header.All("Received")) > l.text.Ours {
		return policy.Quarantine
	}
	return policy.Reject
}

// isFrom reports whether a domain is an author by DKIM or SPF, or else has sent the message: it
// says so, and does not itself deny it. open: DNS did not answer, and may yet say so.
func (l *look) isFrom(ctx context.Context, domain mail.Domain) (is, open bool) {
	if l.sentBy(ctx, domain) {
		return true, false
	}
	i := slices.IndexFunc(l.proof_.DMARC.Authors, func(a msgauth.Author) bool { return a.Domain == domain })
	if i < 0 {
		return false, false
	}
	a := &l.proof_.DMARC.Authors[i]
	return a.DKIM || a.SPF, a.Inconclusive
}

// authors are all whom a program may show as the author, in whichever way it reads the message.
func (l *look) authors() (all []mimeparse.Address) {
	for i := range l.views {
		h := l.views[i].Header
		from := h.Addresses("From")
		if len(from) == 0 { // then programs show who has sent it for them
			from = h.Addresses("Sender")
		}
		all = append(all, from...)
	}
	return all
}

// maxShown is how many authors are looked for in lists. Who sees more reads none.
const maxShown = 20

// shown are the authors as lists know them. atBest is what they would be if DNS had answered, and said so. Of
// a notification nobody lists the author: it answers mail of ours.
func (l *look) shown() (authors, atBest []lists.Author) {
	if l.by.From.IsNull() {
		return nil, nil
	}
	for _, a := range l.authors() {
		domain, err := idna.Lookup.ToASCII(a.Domain())
		if err != nil || domain == "" {
			continue
		}
		who := lists.Author{Address: mail.Address(mail.Address(a.Addr).Local() + "@" + domain)}
		best := who
		if i := slices.IndexFunc(l.proof_.DMARC.Authors, func(a msgauth.Author) bool { return string(a.Domain) == domain }); i >= 0 {
			d := &l.proof_.DMARC.Authors[i]
			who.Proven = d.DKIM || d.SPF
			best.Proven = who.Proven || d.Inconclusive
		}
		if len(authors) < maxShown && !slices.Contains(authors, who) {
			authors, atBest = append(authors, who), append(atBest, best)
		}
	}
	return authors, atBest
}

// unwanted is what becomes of mail from somebody who is blocked. A mailing list on which many write would
// strike off who refuses what one of them has written; whoever is blocked as the sender says nothing by that.
func (l *look) unwanted(ctx context.Context, who *addressee, proven []mail.Domain) policy.Verdict {
	if post := l.view.Header.Get("List-Post"); post == "" || strings.EqualFold(strings.TrimSpace(post), "NO") {
		return policy.Reject
	}
	if a, err := l.listed(ctx, who.account.Login, l.question(who.domain, proven)); err != nil || a.Blocked() {
		return policy.Reject
	}
	return policy.Tag
}

// names reports whether a reader would take one of the authors for somebody at a domain.
func names(authors []mimeparse.Address, domain mail.Domain) bool {
	shown := string(domain)
	if u, err := idna.Display.ToUnicode(shown); err == nil {
		shown = u
	}
	return slices.ContainsFunc(authors, func(a mimeparse.Address) bool {
		return a.Domain() == string(domain) || a.Domain() == shown || hasAddressAt(a.Name, string(domain)) || hasAddressAt(a.Name, shown)
	})
}

// hasAddressAt finds an address of a domain where a name should be: some programs show nothing
// else.
func hasAddressAt(name, domain string) bool {
	name = strings.ToLower(name)
	for {
		_, rest, found := strings.Cut(name, "@"+domain)
		if !found {
			return false
		}
		if end := strings.TrimLeft(rest, "."); end == "" || !isLabel(end[0]) { // else it is of another domain
			return true
		}
		name = rest
	}
}

func isLabel(c byte) bool {
	return 'a' <= c && c <= 'z' || '0' <= c && c <= '9' || c == '-' || c >= 0x80
}
