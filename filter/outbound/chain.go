package outbound

import (
	"context"
	"strings"

	"bsmtpd/account/ownership"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// The tables below list the outbound checks in the order in which they run. Any step may reject the message.

// mailSteps run at MAIL.
var mailSteps = []struct {
	name string
	run  func(*transaction, context.Context) error
}{
	{"account", (*transaction).checkAccount},       // rejects disabled accounts and defers suspended ones
	{"limits", (*transaction).checkMailLimits},     // rejects unsafe servers
	{"sender", (*transaction).checkEnvelopeSender}, // a mailbox user must not send as a colleague
	{"spf", (*transaction).checkSPF},               // the sender's domain must authorize the source IPs
}

// rcptSteps run at RCPT for each remote recipient.
var rcptSteps = []struct {
	name string
	run  func(*transaction, context.Context, mail.Address) error
}{
	{"case", (*transaction).checkAbuseCase},        // defers while an abuse case is open
	{"domain", (*transaction).checkRcptDomain},     // the recipient domain must have a mail server
	{"checked", (*transaction).checkScannerHealth}, // defers while a required scanner is down
	{"limits", (*transaction).checkRcptLimits},     // rate and recipient limits, including those for suspect servers
}

// dataSteps process the complete message. Steps that add headers must precede the signing step.
var dataSteps = []struct {
	name string
	run  func(*transaction, context.Context) error
}{
	{"author", (*transaction).readAuthors},        // author addresses and their ownership
	{"scanned", (*transaction).scan},              // viruses and spam
	{"limits", (*transaction).checkDataLimits},    // all sending limits
	{"missing", (*transaction).addMissingHeaders}, // headers that large receivers require
	{"feedback", (*transaction).addFeedbackID},    // the header by which complaints are traced
	{"signed", (*transaction).addSignatures},      // DKIM, over the final message
	{"tls", (*transaction).readTLSRequired},       // the TLS-Required header
	{"answers", (*transaction).checkSenderDomain}, // whether bounces can reach the sender
}

// transaction holds the state of one message during one phase of the outbound checks.
type transaction struct {
	checker *Checker
	config  *Config
	env     relay.Envelope
	size    int64

	msg              policy.Message
	header           mimeparse.Header
	prepend          strings.Builder // headers to prepend
	submission       relay.Submission
	tls              mail.TLS
	probableSpam     bool   // the filter would tag the message, but it is sent
	spam             []byte // see policy.OutboundResult
	unroutableSender bool   // bounces cannot reach the envelope sender

	authors ownership.Authors
	unowned ownership.Authors // no signature may be aligned with these
}

// CheckMessage runs the data steps. It returns the headers to prepend and the data needed to enqueue and charge the
// message.
func (c *Checker) CheckMessage(ctx context.Context, env relay.Envelope, msg policy.Message) (relay.OutboundResult, error) {
	tx := &transaction{checker: c, config: c.config.Load(), env: env, size: msg.Size, msg: msg}
	tx.header = mimeparse.Open(msg.Open(), mimeparse.Primary).Header
	if msg.OwnHeaders < len(tx.header) {
		tx.header = tx.header[msg.OwnHeaders:]
	}
	tx.submission = relay.Submission{Client: env.Client, Recipients: len(env.To)}
	for _, step := range dataSteps {
		if err := step.run(tx, ctx); err != nil {
			return relay.OutboundResult{}, err
		}
	}
	return relay.OutboundResult{PrependHeaders: tx.prepend.String(), TLS: tx.tls, Submission: tx.submission, UnroutableSender: tx.unroutableSender}, nil
}

// reject returns a policy.Rejection. reason is a metric label, and detail is only logged.
func reject(reason string, cause policy.Cause, code int, status mail.Status, text, detail string) error {
	return &policy.Rejection{Code: code, Status: status, Text: text, Reason: reason, Detail: detail, Cause: cause}
}
