package outbound

import (
	"context"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/relay"
	"bsmtpd/filter/outbound/arf"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// ComplaintsConfig holds the feedback loop settings.
type ComplaintsConfig struct {
	Address   string   `key:"address" default:"" reload:"yes" doc:"Address that you have enrolled in feedback loops, such as fbl@provider.example. Complaints (ARF) to it are traced to the sending server. All its mail is also delivered, to the postmaster if no account has the address. Empty: complaints are not read, and outbound mail gets no X-Bsmtpd-Feedback-ID header."`
	Reporters []string `key:"reporters" default:"arf.mail.yahoo.com,senderscore.net,staff@hotmail.com" reload:"yes" doc:"From addresses whose complaints count, if an aligned SPF or DKIM check passes. A domain stands for all addresses in it and its subdomains, so never list a domain at which the public has mailboxes."`
}

func (c ComplaintsConfig) check(errorf func(format string, args ...any)) {
	if _, err := mail.ParseAddress(c.Address); c.Address != "" && err != nil {
		errorf("complaints.address: %q is not an email address; use one such as fbl@provider.example", c.Address)
	}
	for _, r := range c.Reporters {
		_, addressErr := mail.ParseAddress(r)
		if d, err := mail.ParseDomain(r); addressErr != nil && (err != nil || !strings.Contains(string(d), ".")) {
			errorf("complaints.reporters: %q is neither an address nor a domain; use a form such as fbl@isp.example or fbl.isp.example", r)
		}
	}
}

// isReporter reports whether an address is listed in Reporters.
func (c ComplaintsConfig) isReporter(from mail.Address) bool {
	return slices.ContainsFunc(c.Reporters, func(r string) bool {
		if d, err := mail.ParseDomain(r); err == nil {
			return strings.HasSuffix("."+string(from.Domain()), "."+string(d))
		}
		return isSameAddress(r, from)
	})
}

func isSameAddress(configured string, a mail.Address) bool {
	parsed, err := mail.ParseAddress(configured)
	return err == nil && strings.EqualFold(string(parsed), string(a))
}

// The results of reading a message at the complaint address. They are metric labels.
const (
	resultCounted         = "counted"
	resultDuplicate       = "duplicate"
	resultExpired         = "expired"
	resultUntraced        = "untraced"
	resultUnknownReporter = "unknown-reporter"
	resultUnauthenticated = "unauthenticated"
	resultNotComplaint    = "not-a-complaint"
)

// FeedbackLoop reads the complaints that mailbox providers send about customers' mail, and records them as evidence
// against the sending servers (guarantee R20).
type FeedbackLoop struct {
	checker  *Checker
	proposer command.Proposer
	results  *prometheus.CounterVec
}

// NewFeedbackLoop returns a FeedbackLoop that follows the settings of c.
func (c *Checker) NewFeedbackLoop(proposer command.Proposer) *FeedbackLoop {
	return &FeedbackLoop{checker: c, proposer: proposer, results: c.deps.Metrics.CounterVecWithValues("relay_complaints_total",
		"Messages to relay.complaints.address, by result. Only the result counted is evidence against a customer's server.", "result",
		resultCounted, resultDuplicate, resultExpired, resultUntraced, resultUnknownReporter, resultUnauthenticated, resultNotComplaint)}
}

// IsComplaintAddress reports whether to is the address that is enrolled in feedback loops.
func (f *FeedbackLoop) IsComplaintAddress(to mail.Address) bool {
	address := f.checker.config.Load().Complaints.Address
	return address != "" && isSameAddress(address, to)
}

// ReadComplaint records the complaint in a message, if it is one, and reports whether a listed reporter has sent it.
// authenticate checks the message's From domain. After an error the message must be deferred. Reading it again is
// harmless.
func (f *FeedbackLoop) ReadComplaint(ctx context.Context, msg policy.Message, authenticate func() (policy.AuthResult, error)) (genuine bool, err error) {
	report, err := arf.Read(msg.Open())
	if err != nil {
		return false, err
	}
	from := mimeparse.SoleAddress(report.Header.Addresses("From"))
	id, traced, err := f.trace(report.Original)
	if err != nil {
		return false, err
	}
	result, err := f.checkReporter(from, authenticate)
	switch genuine = result == ""; {
	case err != nil:
	case !report.IsComplaint():
		result = resultNotComplaint
	case !genuine:
	case !traced:
		result = resultUntraced
	default:
		result, err = f.record(ctx, id, strings.TrimSpace(string(from.Domain())+" "+printable(report.Original.Get("Message-ID"))))
	}
	if err != nil {
		return false, err
	}
	f.results.WithLabelValues(result).Inc()
	f.checker.deps.Log.Info("feedback loop message", "result", result, "reporter", string(from), "server", id.Client.String())
	return genuine, nil
}

// printable returns s without the characters that a Message-ID cannot contain.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' {
			return -1
		}
		return r
	}, s[:min(len(s), maxMessageIDBytes)])
}

const maxMessageIDBytes = 200

// checkReporter returns "" if the author is a listed and authenticated reporter, and otherwise the result.
func (f *FeedbackLoop) checkReporter(from mail.Address, authenticate func() (policy.AuthResult, error)) (result string, err error) {
	if from == "" || !f.checker.config.Load().Complaints.isReporter(from) {
		return resultUnknownReporter, nil
	}
	auth, err := authenticate()
	switch {
	case err != nil || slices.Contains(auth.Authors, from.Domain()):
		return "", err
	case auth.TempError:
		return "", reject("complaint", policy.CauseTempFailure, 451, mail.Status{4, 7, 0},
			"cannot authenticate the reporter because DNS failed; try again later", string(from))
	}
	return resultUnauthenticated, nil
}

// maxFeedbackIDs is the number of a reported message's feedback headers that are checked, from the top.
const maxFeedbackIDs = 10

// trace returns the topmost valid feedback ID of a reported message. Lower ones may have been copied by its sender.
func (f *FeedbackLoop) trace(original mimeparse.Header) (id relay.FeedbackID, ok bool, err error) {
	keys, err := f.checker.deps.Relay.SRSKeys()
	values := original.All(relay.FeedbackHeader)
	for _, value := range values[:min(len(values), maxFeedbackIDs)] {
		if strings.TrimSpace(value) == relay.NoFeedbackID {
			break
		}
		if id, ok := relay.ParseFeedbackID(value, keys); ok {
			return id, true, nil
		}
	}
	return relay.FeedbackID{}, false, err
}

// record proposes a complaint and returns the result.
func (f *FeedbackLoop) record(ctx context.Context, id relay.FeedbackID, detail string) (result string, err error) {
	changes, err := command.Propose(ctx, f.proposer, relay.RecordComplaint{Message: id, Detail: detail, Min: relay.MinComplaints, MinPerMille: relay.MinComplaintsPerMille})
	for _, ch := range changes {
		f.checker.deps.Log.Warn("customer server reputation lowered", "server", ch.Client.String(), "was", ch.From.String(), "is", ch.To.String(), "why", ch.Reason)
	}
	switch mail.KindOf(err) {
	case mail.Exists:
		return resultDuplicate, nil
	case mail.NotFound:
		return resultExpired, nil
	}
	return resultCounted, err
}
