package filter

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// An upstream MX host (Config.UpstreamMX) passes on mail that it has already accepted. The filter judges that mail by
// the host's own client, which is known only after DATA. It quarantines instead of rejecting, because the host would
// bounce a rejected message to a sender that may be forged (guarantee F19).

// IsUpstreamMX reports whether client is listed in Config.UpstreamMX.
func (f *Filter) IsUpstreamMX(client netip.Addr) bool {
	client = client.Unmap().WithZone("")
	return slices.ContainsFunc(f.config.Load().upstreamMX, func(p netip.Prefix) bool { return p.Contains(client) })
}

// resolveClient replaces an upstream MX host by the client that it received msg from. It does nothing for other
// mail, or if it has already run.
func (tx *Transaction) resolveClient(msg policy.Message) {
	if !tx.clientPending {
		return
	}
	header := mimeparse.Open(msg.Open(), mimeparse.Primary).Header
	tx.setOriginalClient(parseUpstreamHop(header[min(msg.OwnHeaders, len(header)):]))
}

// setOriginalClient makes the client of an upstream MX host the transaction's client. The host itself remains the
// client of mail that it generated.
func (tx *Transaction) setOriginalClient(hop upstreamHop) {
	tx.clientPending = false
	if hop.local {
		return
	}
	tx.client.Addr, tx.client.Helo, tx.client.TLS, tx.client.Cipher = addrPort(hop.client), hop.helo, "", ""
	tx.clientIP, tx.trusted, tx.spf = hop.client, tx.config.isTrusted(hop.client), nil
}

// isClientUnknown reports whether an upstream MX host's Received header was missing or unparsable.
func (tx *Transaction) isClientUnknown() bool { return tx.client.Upstream && !tx.clientIP.IsValid() }

// checkOriginalClient runs the blocklist checks that were postponed at MAIL and RCPT, and turns their rejections
// into findings.
func (sc *messageScan) checkOriginalClient(ctx context.Context) {
	global := sc.checkGlobalBlock(ctx)
	for i := range sc.rcpts {
		err := global
		if err == nil {
			err = sc.checkBlocklists(ctx, &sc.rcpts[i])
		}
		var r *policy.Rejection
		switch {
		case errors.As(err, &r):
			sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "blocked", Class: policy.Forced, Action: policy.Reject,
				Cause: r.Cause, TempError: r.Temporary(), Note: cmp.Or(r.Detail, r.Text)})
		case err != nil:
			sc.err = err
			return
		}
	}
}

// upstreamDecision is like rules.Decide, but quarantines instead of rejecting. A pending check then defers the
// message, because the customer could otherwise release unscanned mail.
func upstreamDecision(rules *policy.Rules, findings []policy.Finding) policy.Decision {
	d := rules.Decide(findings)
	if d.Verdict != policy.Reject {
		return d
	}
	pending := slices.IndexFunc(findings, func(f policy.Finding) bool { return f.Class == policy.Forced && f.Action == policy.Defer })
	if pending >= 0 {
		return rules.Decide(findings[pending : pending+1])
	}
	d.Verdict = policy.Quarantine
	d.Reply = mail.Reply{}
	return d
}
