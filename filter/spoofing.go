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

// checkSpoofing finds mail that names the recipient's own domain as its author and comes from
// somewhere else (F11). What that domain has signed, or may send, is its own.
func (sc *messageScan) checkSpoofing(ctx context.Context) {
	authors := sc.authors()
	for i := range sc.rcpts {
		rcpt := &sc.rcpts[i]
		if rcpt.rules == nil || rcpt.rules.Spoofing == policy.Off || !claimsDomain(authors, rcpt.domain) {
			continue
		}
		authentic, tempFailed := sc.isFrom(ctx, rcpt.domain)
		if authentic {
			continue
		}
		sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "spoofing", Class: policy.Spoofed, TempError: tempFailed, Action: sc.maxSpoofingVerdict(),
			Note: fmt.Sprintf("spoofed sender: claims to be from %s but was not sent by that domain", rcpt.domain)})
	}
}

// maxSpoofingVerdict returns the strictest verdict for a spoofed message. Mail between customers is not signed,
// so it cannot prove its author if a customer's server forwards it back. It must not bounce for that.
func (sc *messageScan) maxSpoofingVerdict() policy.Verdict {
	if sc.client.Submitter != "" && len(sc.view.Header.All("Received")) > sc.msg.OwnHeaders {
		return policy.Quarantine
	}
	return policy.Reject
}

// isFrom reports whether a domain is an author by DKIM or SPF, or else has sent the message: it
// says so, and does not itself deny it. open: DNS did not answer, and may yet say so.
func (sc *messageScan) isFrom(ctx context.Context, domain mail.Domain) (authentic, tempFailed bool) {
	if sc.isSentBy(ctx, domain) {
		return true, false
	}
	i := slices.IndexFunc(sc.auth.DMARC.Authors, func(a msgauth.Author) bool { return a.Domain == domain })
	if i < 0 {
		return false, false
	}
	a := &sc.auth.DMARC.Authors[i]
	return a.DKIM || a.SPF, a.Inconclusive
}

// authors are all whom a program may show as the author, in whichever way it reads the message.
func (sc *messageScan) authors() (all []mimeparse.Address) {
	for i := range sc.views {
		h := sc.views[i].Header
		from := h.Addresses("From")
		if len(from) == 0 { // then programs show who has sent it for them
			from = h.Addresses("Sender")
		}
		all = append(all, from...)
	}
	return all
}

// maxAuthors is how many authors are looked for in lists. Who sees more reads none.
const maxAuthors = 20

// listAuthors are the authors as lists know them. atBest is what they would be if DNS had answered, and said so. Of
// a notification nobody lists the author: it answers mail of ours.
func (sc *messageScan) listAuthors() (authors, possibleAuthors []lists.Author) {
	if sc.client.From.IsNull() {
		return nil, nil
	}
	for _, a := range sc.authors() {
		domain, err := idna.Lookup.ToASCII(a.Domain())
		if err != nil || domain == "" {
			continue
		}
		author := lists.Author{Address: mail.Address(mail.Address(a.Addr).Local() + "@" + domain)}
		possible := author
		if i := slices.IndexFunc(sc.auth.DMARC.Authors, func(a msgauth.Author) bool { return string(a.Domain) == domain }); i >= 0 {
			d := &sc.auth.DMARC.Authors[i]
			author.Authenticated = d.DKIM || d.SPF
			possible.Authenticated = author.Authenticated || d.Inconclusive
		}
		if len(authors) < maxAuthors && !slices.Contains(authors, author) {
			authors, possibleAuthors = append(authors, author), append(possibleAuthors, possible)
		}
	}
	return authors, possibleAuthors
}

// blockedVerdict is what becomes of mail from somebody who is blocked. A mailing list on which many write would
// strike off who refuses what one of them has written; whoever is blocked as the sender says nothing by that.
func (sc *messageScan) blockedVerdict(ctx context.Context, rcpt *recipient, verified []mail.Domain) policy.Verdict {
	if post := sc.view.Header.Get("List-Post"); post == "" || strings.EqualFold(strings.TrimSpace(post), "NO") {
		return policy.Reject
	}
	if a, err := sc.queryLists(ctx, rcpt.account.Login, sc.listQuery(rcpt.domain, verified)); err != nil || a.Blocked() {
		return policy.Reject
	}
	return policy.Tag
}

// claimsDomain reports whether a reader would take one of the authors for somebody at a domain.
func claimsDomain(authors []mimeparse.Address, domain mail.Domain) bool {
	display := string(domain)
	if u, err := idna.Display.ToUnicode(display); err == nil {
		display = u
	}
	return slices.ContainsFunc(authors, func(a mimeparse.Address) bool {
		return a.Domain() == string(domain) || a.Domain() == display || hasAddressAt(a.Name, string(domain)) || hasAddressAt(a.Name, display)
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
		if end := strings.TrimLeft(rest, "."); end == "" || !isLabelByte(end[0]) { // else it is of another domain
			return true
		}
		name = rest
	}
}

func isLabelByte(c byte) bool {
	return 'a' <= c && c <= 'z' || '0' <= c && c <= '9' || c == '-' || c >= 0x80
}
