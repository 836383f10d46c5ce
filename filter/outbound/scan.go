package outbound

import (
	"context"
	"fmt"
	"net/netip"
	"strings"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// Filter scans outbound mail for viruses and spam. It is implemented by filter.Filter.
type Filter interface {
	// UnavailableScanner returns the name of a required scanner whose outage defers outbound mail, or "".
	UnavailableScanner() string
	ScanOutbound(ctx context.Context, client policy.Client, from mail.Login, to []mail.Address, msg policy.Message) (policy.OutboundResult, error)
}

// nopFilter accepts everything. It is used if Deps.Filter is nil.
type nopFilter struct{}

func (nopFilter) UnavailableScanner() string { return "" }

func (nopFilter) ScanOutbound(context.Context, policy.Client, mail.Login, []mail.Address, policy.Message) (policy.OutboundResult, error) {
	return policy.OutboundResult{}, nil
}

// checkScannerHealth defers a recipient while a required scanner is down, which avoids transferring the message.
func (tx *transaction) checkScannerHealth(_ context.Context, to mail.Address) error {
	if scanner := tx.checker.deps.Filter.UnavailableScanner(); scanner != "" {
		return reject("engine_down", policy.CauseTempFailure, 451, mail.Status{4, 7, 1},
			fmt.Sprintf("mail for <%s> cannot be checked now; try again later", to), "scanner unavailable: "+scanner)
	}
	return nil
}

// scan rejects viruses and spam, and reports them as evidence against the sending server.
func (tx *transaction) scan(ctx context.Context) error {
	env := &tx.env
	client := policy.Client{Helo: env.Helo, From: env.From}
	if env.Addr.IsValid() {
		client.Addr = netip.AddrPortFrom(env.Addr, 0)
	}
	res, err := tx.checker.deps.Filter.ScanOutbound(ctx, client, env.Client.Login, env.To, tx.msg)
	switch {
	case err != nil:
		return err
	case res.Virus != "":
		tx.reportAbuse(relay.SentVirus, res.Virus)
		return reject("virus", policy.CauseVirus, 554, mail.Status{5, 7, 1},
			fmt.Sprintf("the message contains a virus (%s) and was not sent; scan the computer it came from", res.Virus), res.Reason)
	case res.Unscanned:
		return reject("unscanned", policy.CauseUnscanned, 552, mail.Status{5, 3, 4},
			"the message is too large or too complex for the virus scanner and was not sent; split the files up or share them another way", res.Reason)
	case res.Verdict == policy.Reject:
		tx.reportAbuse(relay.SentSpam, mail.HideContent(res.Reason)) // staff, partners and the account's contact see the evidence
		return reject("spam", policy.CauseSentSpam, 550, mail.Status{5, 7, 1}, "the message looks like spam and was not sent; "+
			"if you did not write it, your server or password is compromised, so change the password; "+
			"otherwise reword the message or contact your provider", res.Reason)
	case res.Verdict == policy.Defer:
		return reject("engine_down", policy.CauseTempFailure, 451, mail.Status{4, 7, 1},
			"the message cannot be checked now; try again later", res.Reason)
	}
	tx.probableSpam = res.Verdict == policy.Tag
	tx.spam = res.Spam
	return nil
}

// reportAbuse reports evidence against the sending server, unless the message is an automatic notification. A DSN
// quotes another sender's content, and an attacker must not get a customer blocked by sending viruses to
// nonexistent users.
func (tx *transaction) reportAbuse(kind relay.AbuseKind, detail string) {
	if !tx.isAutoNotification() {
		tx.checker.deps.ReportAbuse(relay.Evidence{Client: tx.env.Client, Kind: kind, Detail: detail})
	}
}

// isAutoNotification reports whether the message is a DSN or an automatic reply (RFC 3462, RFC 3834). A null sender
// alone is not enough, because spam can use one too.
func (tx *transaction) isAutoNotification() bool {
	headerHasPrefix := func(field, prefix string) bool {
		return strings.HasPrefix(strings.ToLower(strings.TrimSpace(tx.header.Get(field))), prefix)
	}
	return tx.env.From.IsNull() && (headerHasPrefix("Content-Type", "multipart/report") || headerHasPrefix("Auto-Submitted", "auto-"))
}
