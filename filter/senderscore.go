package filter

import (
	"context"
	"strings"
	"sync"

	"bsmtpd/account/ownership"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/sender"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
)

// maxOwnDomains is the number of an account's domains, besides the recipient's, that are checked for look-alikes.
const maxOwnDomains = 20

// maxCachedDomainLists limits each generation of the cache of accounts' domains to about 8 MB.
const maxCachedDomainLists = 8192

// scoreSender adds the signals of package sender for each recipient (guarantee F20).
func (sc *messageScan) scoreSender(ctx context.Context) {
	common := sender.Facts{Auth: sc.auth, Author: mimeparse.SoleAddress(sc.authors()), Helo: sc.client.Helo}
	if authors := sc.auth.DMARC.Authors; len(authors) == 1 && authors[0].Domain == common.Author.Domain() {
		common.Authenticated = authors[0].SPF || authors[0].DKIM || sc.auth.DMARC.Vouched
	} else {
		common.Author = ""
	}
	if !sc.trusted && sc.client.Submitter == "" {
		common.Client = sc.clientIP.Unmap().WithZone("")
	}
	sc.lookUpSender(ctx, &common)
	if common.Authenticated {
		sc.verifiedAuthor = common.Author
	}
	var facts sender.Facts
	var previous *recipient
	for i := range sc.rcpts {
		rcpt := &sc.rcpts[i]
		if rcpt.rules == nil {
			continue
		}
		if previous == nil || previous.domain != rcpt.domain || previous.account.Login != rcpt.account.Login {
			facts, previous = common, rcpt
			if err := sc.addRecipientFacts(&facts, rcpt); err != nil && mail.KindOf(err) != mail.Broken {
				sc.err = err
				return
			}
		}
		sc.rcptFindings[i] = append(sc.rcptFindings[i], sender.Score(&facts)...)
		if facts.Correspondent && !facts.Authenticated && sc.auth.DMARC.Authors[0].Inconclusive { // defer rather than reject
			sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: sender.Stage, Class: policy.Allowed, TempError: true,
				Note: "cannot verify a known correspondent because of a temporary DNS failure"})
		}
	}
}

// lookUpSender looks up the client's name and the sender's domains concurrently. It skips the provider's and the
// customers' own servers, and whatever authentication has shown to be unavailable in DNS.
func (sc *messageScan) lookUpSender(ctx context.Context, f *sender.Facts) {
	if sc.client.Submitter != "" || sc.trusted && sc.clientIP.IsValid() {
		return
	}
	spfFailed, dmarcFailed := sc.auth.SPF.Result == msgauth.TempError, sc.auth.DMARC.Result == msgauth.TempError
	var wg sync.WaitGroup
	start := func(lookup func()) {
		wg.Go(func() {
			defer func() {
				if p := recover(); p != nil {
					sc.filter.logPanic(sender.Stage, p)
				}
			}()
			lookup()
		})
	}
	dns, envelope, author := sc.config.senderDNS, sc.client.From.Domain(), f.Author.Domain()
	lookUpDomain := func(result *sender.Domain, name mail.Domain) {
		if status, ok := dns.domains.Get(name); ok {
			*result = sender.Domain{Name: name, Status: status}
		} else {
			start(func() { *result = dns.domain(ctx, name) })
		}
	}
	if f.Client.IsValid() && !(spfFailed && dmarcFailed) {
		if reverse, ok := dns.clients.Get(f.Client); ok {
			f.Reverse = reverse
		} else {
			start(func() { f.Reverse = dns.reverse(ctx, f.Client) })
		}
	}
	if isDNSName(envelope) && !spfFailed && !(dmarcFailed && author == envelope) {
		lookUpDomain(&f.EnvelopeDomain, envelope)
	}
	if isDNSName(author) && author != envelope && !f.Authenticated && !dmarcFailed {
		lookUpDomain(&f.AuthorDomain, author)
	}
	wg.Wait()
	if f.EnvelopeDomain.Status == sender.DomainMissing && sc.auth.SPF.Result != msgauth.None {
		f.EnvelopeDomain.Status = sender.DomainUnknown // it has an SPF record, so its name server denies only the MX record
	}
}

// isDNSName reports whether d is neither empty nor an address literal.
func isDNSName(d mail.Domain) bool { return d != "" && d[0] != '[' }

// addRecipientFacts adds the facts that depend on the recipient's account and domain.
func (sc *messageScan) addRecipientFacts(f *sender.Facts, rcpt *recipient) (err error) {
	login := rcpt.account.Login
	f.Forwarded = rcpt.ownPost || sc.auth.ARC.Result == msgauth.Pass || sender.LooksForwarded(sc.view.Header, sc.client.From, rcpt.domain)
	helo := strings.ToLower(strings.TrimSuffix(f.Helo, "."))
	f.HeloForged = (helo == sc.filter.deps.Hostname || helo == string(rcpt.domain)) &&
		f.Reverse.Status != sender.ReverseUnknown && !strings.EqualFold(f.Reverse.Name, helo)
	if f.Author != "" {
		if f.Correspondent, err = sc.filter.senders.isCorrespondent(login, f.Author); err != nil {
			return err
		}
	}
	if f.Reputation, err = sc.reputationFor(rcpt); err != nil {
		return err
	}
	f.Lookalike, err = sc.findLookalike(rcpt)
	return err
}

// reputationFor returns the reputation of the authenticated author's domain for a recipient, or 0 if it has none.
func (sc *messageScan) reputationFor(rcpt *recipient) (float64, error) {
	domain := sc.filter.reputationDomain(sc.verifiedAuthor)
	if domain == "" {
		return 0, nil
	}
	if sc.reputation == nil {
		rep, err := sc.filter.senders.reputation(domain)
		if err != nil {
			return 0, err
		}
		sc.reputation = &rep
	}
	return sc.reputation.For(rcpt.account.Login, rcpt.account.Created, sc.filter.deps.Now()), nil
}

// findLookalike returns the author domain that most resembles a domain of the recipient's account.
func (sc *messageScan) findLookalike(rcpt *recipient) (best sender.Lookalike, err error) {
	deps := &sc.filter.deps
	own, err := sc.filter.ownDomains.Load(deps.Version(), rcpt.account.Login, func() ([]mail.Domain, bool, error) {
		names, err := deps.Directory.DomainNames(rcpt.account.Login, maxOwnDomains)
		return names, true, err
	})
	if err != nil {
		return best, err
	}
	if len(own) == 0 || own[0] != rcpt.domain { // the recipient's domain wins a tie
		own = append([]mail.Domain{rcpt.domain}, own...)
	}
	for _, a := range sc.auth.DMARC.Authors {
		l := sender.FindLookalike(a.Domain, own)
		if l.Likeness <= best.Likeness {
			continue
		}
		owner, _, err := sc.owners().Owner(rcpt.account.Login, mail.Address("@"+a.Domain))
		if err != nil {
			return best, err
		}
		if owner != ownership.Own && owner != ownership.Provider {
			best = l
		}
	}
	return best, nil
}
