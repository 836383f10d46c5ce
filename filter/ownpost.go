package filter

import (
	"slices"
	"strings"
	"time"

	"bsmtpd/account/ownership"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
	"bsmtpd/spool/history"
)

// A mailing list returns a customer's post with the customer's address in From, and usually with a broken signature.
// Anybody can forge list headers, so only the history shows that the customer wrote it. Every subscriber learns the
// Message-ID too, so the exemption is short, except for mail from the domain to which the post was sent.
const (
	ownPostWindow       = time.Hour
	moderatedPostWindow = 7 * 24 * time.Hour
	maxOwnPosts         = 20 // submissions with the same Message-ID that are examined
)

// isOwnPost reports whether the recipient's account, or the author's mailbox in it, recently sent a message with the
// same Message-ID and author through the relay. authors are those of the message.
func (sc *messageScan) isOwnPost(rcpt *recipient, authors []mimeparse.Address) (bool, error) {
	id, _ := mimeparse.ReadIdentity(sc.msg.Open(), false)
	if id == "" {
		return false, nil
	}
	if posted, err := sc.isPostOf(rcpt.account.Login, id, rcpt, authors); posted || err != nil {
		return posted, err
	}
	claimed := ownership.ReadAuthors(sc.msg.Open()).Addresses
	i := slices.IndexFunc(claimed, func(a mail.Address) bool { return a.Domain() == rcpt.domain })
	if i < 0 {
		return false, nil
	}
	d, err := sc.filter.deps.Directory.Lookup(claimed[i])
	if err != nil || d.User == nil || d.User.Owner != rcpt.account.Login {
		return false, err
	}
	return sc.isPostOf(d.User.Login, id, rcpt, authors)
}

// isPostOf is isOwnPost for the history of one login. id is the Message-ID.
func (sc *messageScan) isPostOf(login mail.Login, id string, rcpt *recipient, authors []mimeparse.Address) (bool, error) {
	now, records := sc.filter.deps.Now(), sc.filter.deps.History
	sent, err := records.Search(&history.Query{Login: login, MessageID: id, Direction: history.Outbound,
		Verdicts: 1 << history.Accept, Since: now.Add(-moderatedPostWindow)}, history.Cursor{}, maxOwnPosts)
	if err != nil {
		return false, err
	}
	for _, post := range sent.Entries {
		if !isOnlyClaimant(authors, post.From, rcpt.domain) || now.Sub(post.At) > ownPostWindow && !slices.ContainsFunc(post.To, sc.comesFromDomainOf) {
			continue
		}
		// If the message came in as a forgery first, the customer's server has only forwarded it.
		before, err := records.Search(&history.Query{Login: login, MessageID: id, Direction: history.Inbound,
			Verdicts: 1<<history.Tag | 1<<history.Quarantine, Until: post.At}, history.Cursor{}, 1)
		if err != nil || len(before.Entries) == 0 {
			return err == nil, err
		}
	}
	return false, nil
}

// isOnlyClaimant reports whether every author that claims domain is the address from. A list that rewrites From
// moves that address to the display name.
func isOnlyClaimant(authors []mimeparse.Address, from mail.Address, domain mail.Domain) bool {
	addr := strings.ToLower(string(from))
	if tagged, ok := strings.CutPrefix(addr, "prvs="); ok { // BATV
		_, addr, _ = strings.Cut(tagged, "=")
	}
	return addr != "" && !slices.ContainsFunc(authors, func(a mimeparse.Address) bool {
		words := strings.FieldsFunc(strings.ToLower(a.Name), func(r rune) bool { return strings.ContainsRune(" \t<>()'\",", r) })
		a.Name = strings.Join(slices.DeleteFunc(words, func(w string) bool { return w == addr }), " ")
		if strings.EqualFold(a.Addr, addr) {
			a.Addr = ""
		}
		return claimsDomain([]mimeparse.Address{a}, domain)
	})
}

// isOnlyAuthorDomain reports whether From has addresses in domain and in no other. An own post is exempt from the
// DMARC policy of the customer's domain only.
func (sc *messageScan) isOnlyAuthorDomain(domain mail.Domain) bool {
	authors := sc.auth.DMARC.Authors
	return len(authors) == 1 && authors[0].Domain == domain
}

// comesFromDomainOf reports whether the message is signed by the organization of an address, or has its envelope
// sender there without failing SPF.
func (sc *messageScan) comesFromDomainOf(a mail.Address) bool {
	if spf := sc.auth.SPF.Result; spf != msgauth.Fail && spf != msgauth.SoftFail && ownership.Aligned(sc.client.From.Domain(), a.Domain()) {
		return true
	}
	return slices.ContainsFunc(sc.auth.DKIM, func(s msgauth.Signature) bool {
		return s.Result == msgauth.Pass && ownership.Aligned(s.Domain, a.Domain())
	})
}
