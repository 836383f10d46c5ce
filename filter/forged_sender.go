package filter

import (
	"bytes"
	"context"
	"io"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/account/ownership"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
)

// A forged sender gets no DSN (guarantee R23). isSenderForged is the rule. The scan applies it to spam, and the bounce
// service to all other mail when a DSN is due.

// isSenderForged reports whether the envelope sender of mail from the internet fails SPF, and has no aligned DKIM
// signature that is or may be valid. A trusted ARC sealer that vouches for the message has broken both by forwarding it.
// verify is called only if SPF fails.
func (tx *Transaction) isSenderForged(ctx context.Context, verify func() msgauth.Report) bool {
	if tx.trusted || !tx.clientIP.IsValid() {
		return false
	}
	if spf := tx.checkSPF(ctx); spf.Result != msgauth.Fail || spf.FromHELO {
		return false
	}
	report := verify()
	return !report.DMARC.Vouched && !slices.ContainsFunc(report.DKIM, func(s msgauth.Signature) bool {
		mayPass := s.Result == msgauth.Pass || s.Result == msgauth.TempError
		return mayPass && ownership.Aligned(s.Domain, tx.client.From.Domain())
	})
}

// IsSenderForged applies the rule for forged senders to a stored body. It returns false in case of doubt: if DNS fails,
// the body is unreadable or its client is unknown.
func (f *Filter) IsSenderForged(ctx context.Context, from mail.Address, arrived mail.Time, body io.Reader) (forged bool) {
	var start bytes.Buffer
	parsed := mimeparse.Open(io.TeeReader(body, &start), mimeparse.Primary)
	client, ownHeaders := f.storedClient(parsed.Header)
	if parsed.Err() != nil || ownHeaders == 0 {
		return false
	}
	client.From = from
	tx := f.Begin(client)
	if client.Upstream {
		tx.setOriginalClient(parseUpstreamHop(parsed.Header[ownHeaders:]))
	}
	open := func() io.Reader { return io.MultiReader(&start, body) }
	tx.runCheck("forged sender", func() error {
		forged = tx.isSenderForged(ctx, func() msgauth.Report {
			return tx.config.auth.Verify(ctx, msgauth.Message{Open: open, PrependedHeaders: ownHeaders, SPF: tx.checkSPF(ctx), Arrived: arrived.Std()})
		})
		return nil
	})
	return forged
}

// ownProtocol captures the protocol in this server's Received header, and the comment that follows it. No other part of
// the header can match, because the HELO name has no white space.
var ownProtocol = regexp.MustCompile(`^from \S+ \S+\s+by \S+ with (\w+)(?: (\([^)]*\)))?`)

// storedClient returns the client that this server's Received header names, and the number of fields up to and including
// that header. The number is 0 unless the message is inbound mail from an SMTP client.
//
// The header is the first of every stored body, so a sender cannot forge it. Only mail that is stored again has others
// above it: the filter's if it was inbound mail, and different ones if it was outbound mail, whose sender may have been
// rewritten.
func (f *Filter) storedClient(h mimeparse.Header) (client policy.Client, ownHeaders int) {
	i := slices.IndexFunc(h, func(field mimeparse.Field) bool { return field.Name == "Received" })
	if i < 0 || i > 0 && h[0].Name != policy.SummaryHeader {
		return client, 0
	}
	match := ownProtocol.FindStringSubmatch(strings.TrimSpace(h[i].Value))
	if match == nil {
		return client, 0
	}
	hop := parseUpstreamHop(h[i:])
	hasLoggedIn := strings.HasSuffix(match[1], "A") // RFC 3848
	if hasLoggedIn || match[2] == policy.SubmittedComment {
		return client, 0
	}
	// The headers of release 1.2.0 have no comments, so the client's current role counts too.
	client = policy.Client{Addr: addrPort(hop.client), Helo: hop.helo}
	client.Upstream = match[2] == policy.UpstreamComment || f.IsUpstreamMX(hop.client)
	if !client.Upstream && f.deps.IsRelayClient(hop.client) {
		return client, 0
	}
	return client, i + 1
}
