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

// Transaction is one message that somebody brings, from MAIL to its end.
type Transaction struct {
	filter     *Filter
	config     *parsedConfig
	client     policy.Client
	clientIP   netip.Addr
	trusted    bool       // one of our own: see Config.Trusted
	owner      mail.Login // the customer whose mail it is on its way to the world; empty: it comes from there
	spf        *msgauth.SPF
	authResult *msgauth.Report // what was found in the message; nil: nobody has looked
	rcpts      []recipient
	dryRun     *dryRun // nil: this is real mail
}

// recipient is a recipient that may have the message.
type recipient struct {
	addr       mail.Address
	domain     mail.Domain
	account    *directory.Account
	rules      *policy.Rules // nil: his account has no filter
	changedAt  mail.Time     // his account or domain: since then his server may be another one
	listExempt bool          // from the recipient list; see directory.Destination.Configured
	noPush     bool          // his mail goes to no server of the customer: it is forwarded, or kept in the mailbox

	allowlisted     bool // somebody wants mail from there, whoever else may block it
	allowIfVerified bool // he would be allowed if it were proven that he is who he says; lists asks again
}

// Begin begins with a message.
func (f *Filter) Begin(client policy.Client) *Transaction {
	cfg, ip := f.config.Load(), client.Addr.Addr()
	return &Transaction{filter: f, config: cfg, client: client, clientIP: ip, trusted: cfg.isTrusted(ip)}
}

// runCheck lets a stage speak. What it says ends real mail, and no trial. One that fails by a bug keeps
// nobody out, for who comes again would meet the same.
func (tx *Transaction) runCheck(name string, check func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			tx.filter.logPanic(name, p)
			err = nil
		}
	}()
	if tx.dryRun != nil {
		return tx.dryRun.runCheck(name, check)
	}
	return check()
}

// reject counts a refusal under a word.
func (tx *Transaction) reject(reason string, r mail.Reply, detail string) error {
	if tx.dryRun != nil {
		return &policy.Rejection{Reply: r, Reason: reason, Detail: detail}
	}
	return tx.filter.reject(reason, r, detail)
}

// countRecipient counts a recipient that the client has named.
func (tx *Transaction) countRecipient(rcpt *recipient, known bool) {
	if tx.dryRun == nil {
		tx.filter.recorder.CountRecipient(tx.clientIP, rcpt.account.Login, rcpt.domain, known)
	}
}

// retainRecipients leaves out whom Recipient has let pass, and who does not get the message after all. The
// others are in the order in which they were named.
func (tx *Transaction) retainRecipients(to []mail.Address) error {
	n := 0
	for i := range tx.rcpts {
		if n < len(to) && tx.rcpts[i].addr == to[n] {
			tx.rcpts[n] = tx.rcpts[i]
			n++
		}
	}
	if tx.rcpts = tx.rcpts[:n]; n < len(to) {
		return fmt.Errorf("recipient <%s> was not checked at RCPT", to[n])
	}
	return nil
}

// NeedsScan reports whether somebody wants the message to be looked at.
func (tx *Transaction) NeedsScan() bool {
	for i := range tx.rcpts {
		if tx.rcpts[i].rules != nil {
			return true
		}
	}
	return false
}

// listQuery is what the lists are asked about the message.
func (tx *Transaction) listQuery(domain mail.Domain, verified []mail.Domain) lists.Query {
	return lists.Query{Client: tx.clientIP, Sender: tx.client.From, Domain: domain, AuthDomains: verified, Now: tx.filter.deps.Now()}
}

// queryLists asks the lists. Damaged rows are told of elsewhere; the others count.
func (tx *Transaction) queryLists(ctx context.Context, login mail.Login, q lists.Query) (lists.Result, error) {
	a, err := tx.filter.lists.Lookup(ctx, login, q)
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return a, err
}

// checkSPF is what SPF says. It is asked once, by the first who wants to know.
func (tx *Transaction) checkSPF(ctx context.Context) msgauth.SPF {
	if tx.spf == nil {
		spf := tx.config.auth.CheckSPF(ctx, tx.clientIP, tx.client.Helo, tx.client.From)
		tx.spf = &spf
	}
	return *tx.spf
}

// spfDomains is the domain that has sent the message, as far as its envelope proves one. open is one
// that it may yet prove: DNS has not answered.
func (tx *Transaction) spfDomains(ctx context.Context) (verified, tempFailed []mail.Domain) {
	switch spf := tx.checkSPF(ctx); {
	case spf.FromHELO:
	case spf.Result == msgauth.Pass:
		return []mail.Domain{spf.Domain}, nil
	case spf.Result == msgauth.TempError:
		return nil, []mail.Domain{spf.Domain}
	}
	return nil, nil
}

// VerifyAndSeal says who has sent the message, and seals that. It is for those who pass it on, and looks only
// if Message has not.
func (tx *Transaction) VerifyAndSeal(ctx context.Context, msg policy.Message, sealer *policy.Sealer) (policy.AuthResult, error) {
	spf, m := tx.checkSPF(ctx), msgauth.Message{Open: msg.Open, PrependedHeaders: msg.OwnHeaders}
	if tx.authResult == nil {
		p, err := tx.authenticate(ctx, msg)
		if err != nil {
			return policy.AuthResult{}, err
		}
		tx.authResult = &p
	}
	from := tx.client.From.Domain()
	signed := slices.ContainsFunc(tx.authResult.DKIM, func(s msgauth.Signature) bool { return s.Result == msgauth.Pass && s.Domain == from })
	out := policy.AuthResult{SenderVerified: !tx.clientIP.IsValid() || signed || spf.Result == msgauth.Pass && !spf.FromHELO}
	for _, a := range tx.authResult.DMARC.Authors {
		if a.DKIM || a.SPF {
			out.Authors = append(out.Authors, a.Domain)
		} else if a.Inconclusive {
			out.TempError = true
		}
	}
	if sealer != nil {
		var err error
		if out.Seal, err = (*msgauth.Sealer)(sealer).Seal(ctx, m, tx.authResult, time.Now()); err != nil {
			tx.filter.deps.Log.Warn("ARC sealing failed; forwarding the message without a seal", "domain", sealer.Domain, "selector", sealer.Selector, "error", err)
		}
	}
	return out, nil
}

// reverseDNSTimeout is for the question what a client's address is called.
const reverseDNSTimeout = 3 * time.Second

// reverseName is the client's reverse name, if that leads back to its address.
func (tx *Transaction) reverseName(ctx context.Context) string {
	if !tx.clientIP.IsValid() {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, reverseDNSTimeout)
	defer cancel()
	names, err := tx.config.dns.PTR(ctx, tx.clientIP.Unmap().WithZone(""))
	if err != nil || len(names) == 0 {
		return ""
	}
	addrs, _, err := tx.config.dns.Addrs(ctx, names[0])
	if err != nil || !slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == tx.clientIP.Unmap().WithZone("") }) {
		return ""
	}
	return strings.TrimSuffix(names[0], ".")
}

// blockReply refuses the message because somebody wants none from there.
func blockReply(e *lists.Entry) mail.Reply {
	return mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: fmt.Sprintf("mail is not accepted from %s", e.Pattern)}
}

func describeEntry(e *lists.Entry) string {
	text := fmt.Sprintf("%s entry for %s, added by %s", e.Action(), e.Pattern, e.By)
	if e.Reason != "" {
		text += ": " + e.Reason
	}
	return text
}
