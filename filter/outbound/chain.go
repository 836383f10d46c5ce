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

// A customer's message passes the desk in this order. Each step may refuse it.

// mailSteps are asked when the sender is named.
var mailSteps = []struct {
	name string
	run  func(*transaction, context.Context) error
}{
	{"account", (*transaction).checkAccount},   // a closed account sends nothing
	{"limits", (*transaction).checkMailLimits}, // nor does an unsafe server
	{"spf", (*transaction).checkSPF},           // does his domain say that we send its mail?
}

// rcptSteps are asked for each recipient elsewhere.
var rcptSteps = []struct {
	name string
	run  func(*transaction, context.Context, mail.Address) error
}{
	{"case", (*transaction).checkAbuseCase},        // not while his server is an open relay, or abused
	{"domain", (*transaction).checkRcptDomain},     // is there a server?
	{"checked", (*transaction).checkScannerHealth}, // while no engine is missing
	{"limits", (*transaction).checkRcptLimits},     // how much and how many, and whom a suspect server knows
}

// dataSteps look at the whole message. What they add to it stands before the step that signs it.
var dataSteps = []struct {
	name string
	run  func(*transaction, context.Context) error
}{
	{"author", (*transaction).readAuthors},        // whose name it bears
	{"scanned", (*transaction).scan},              // viruses and spam
	{"limits", (*transaction).checkDataLimits},    // for how much it counts
	{"missing", (*transaction).addMissingHeaders}, // what mail programs forget, and large receivers want
	{"signed", (*transaction).addSignature},       // DKIM: all that will leave
	{"tls", (*transaction).readTLSRequired},       // whether its sender wants it to arrive at any price
	{"answers", (*transaction).checkSenderDomain}, // who hears when it fails
}

// transaction is one message on its way through the desk.
type transaction struct {
	checker *Checker
	config  *Config
	env     relay.Envelope
	size    int64

	msg              policy.Message
	header           mimeparse.Header
	prepend          strings.Builder // that go in front of it
	submission       relay.Submission
	tls              mail.TLS
	unroutableSender bool // no answer reaches its sender

	authors ownership.Authors
	unowned ownership.Authors // no signature may be aligned with these
}

// CheckMessage looks at the whole message, and says what goes out.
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

// reject makes a refusal; reason is a word for metrics, why for the log alone.
func reject(reason string, code int, status mail.Status, text, detail string) error {
	return &policy.Rejection{Reply: mail.Reply{Code: code, Status: status, Text: text}, Reason: reason, Detail: detail}
}
