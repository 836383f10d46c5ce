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

// checkSpoofing detects external mail that claims the recipient's own domain as its author (guarantee F11). Mail
// that the domain signed or authorized is not spoofed, nor is the customer's own post to a mailing list.
func (sc *messageScan) checkSpoofing(ctx context.Context) {
	authors := sc.authors()
	type target struct {
		login  mail.Login
		domain mail.Domain
	}
	ownPosts := map[target]bool{} // so that many recipients do not multiply the searches of the history
	for i := range sc.rcpts {
		rcpt := &sc.rcpts[i]
		if rcpt.rules == nil || !claimsDomain(authors, rcpt.domain) {
			continue
		}
		authentic, tempFailed := sc.isFrom(ctx, rcpt.domain)
		if authentic {
			continue
		}
		var err error
		key := target{rcpt.account.Login, rcpt.domain}
		ownPost, searched := ownPosts[key]
		if !searched {
			if ownPost, err = sc.isOwnPost(rcpt, authors); err == nil {
				ownPosts[key] = ownPost
			}
		}
		if rcpt.ownPost = ownPost; ownPost && sc.dryRun != nil {
			sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "spoofing", Note: "the account sent this message itself, so the spoofing and DMARC checks do not apply"})
		}
		if rcpt.ownPost || rcpt.rules.Spoofing == policy.Off {
			continue
		}
		sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "spoofing", Class: policy.Spoofed, TempError: tempFailed || err != nil, Action: sc.maxSpoofingVerdict(),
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

// isFrom reports whether the message really comes from domain, either according to isSentBy or by an aligned DKIM
// or SPF pass. tempFailed means that a failed DNS lookup might have authenticated it.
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

// authors returns every address that a mail client might show as the author, under any interpretation of the
// message. The caller must not modify the result.
func (sc *messageScan) authors() []mimeparse.Address {
	if sc.parsedAuthors != nil {
		return sc.parsedAuthors
	}
	for i := range sc.views {
		h := sc.views[i].Header
		from := h.Addresses("From")
		if len(from) == 0 { // mail clients then show Sender
			from = h.Addresses("Sender")
		}
		sc.parsedAuthors = append(sc.parsedAuthors, from...)
	}
	return sc.parsedAuthors
}

// maxAuthors is the maximum number of authors matched against the lists. No reader would take in more.
const maxAuthors = 20

// listAuthors returns the authors for a list query. possibleAuthors is the same list as if every failed DNS lookup
// had authenticated its author. Both are empty for a DSN, which responds to the customer's own mail.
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

// blockedVerdict returns the verdict for a blocklisted message. A post to a discussion list is only tagged, because
// the list would unsubscribe a recipient who rejects it. If the envelope itself is blocked, the message is rejected
// regardless of its List-Post header.
func (sc *messageScan) blockedVerdict(ctx context.Context, rcpt *recipient, verified []mail.Domain) policy.Verdict {
	if post := sc.view.Header.Get("List-Post"); post == "" || strings.EqualFold(strings.TrimSpace(post), "NO") {
		return policy.Reject
	}
	if a, err := sc.queryLists(ctx, rcpt.account.Login, sc.listQuery(rcpt.domain, verified)); err != nil || a.Blocked() {
		return policy.Reject
	}
	return policy.Tag
}

// claimsDomain reports whether any author appears to be in domain, by address or by display name.
func claimsDomain(authors []mimeparse.Address, domain mail.Domain) bool {
	display := string(domain)
	if u, err := idna.Display.ToUnicode(display); err == nil {
		display = u
	}
	return slices.ContainsFunc(authors, func(a mimeparse.Address) bool {
		return a.Domain() == string(domain) || a.Domain() == display || hasAddressAt(a.Name, string(domain)) || hasAddressAt(a.Name, display)
	})
}

// hasAddressAt reports whether a display name contains an address in domain. Some mail clients show only the
// display name.
func hasAddressAt(name, domain string) bool {
	name = strings.ToLower(name)
	for {
		_, rest, found := strings.Cut(name, "@"+domain)
		if !found {
			return false
		}
		if end := strings.TrimLeft(rest, "."); end == "" || !isLabelByte(end[0]) { // otherwise it is a longer, different domain
			return true
		}
		name = rest
	}
}

func isLabelByte(c byte) bool {
	return 'a' <= c && c <= 'z' || '0' <= c && c <= '9' || c == '-' || c >= 0x80
}
