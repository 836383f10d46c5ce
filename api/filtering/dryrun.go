package filtering

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/netip"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/votes"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/mbox"
)

// Filter is the part of the spam filter that the API uses.
type Filter interface {
	// DryRun returns how the filter would treat a message. It stores nothing.
	DryRun(context.Context, policy.DryRunRequest, policy.Message) (policy.DryRunResult, error)
	// Train trains the classifier of all nodes on a message that a user has labeled as spam or ham.
	Train(context.Context, policy.TrainRequest, policy.Message) error
	// Campaigns groups the spam votes of all customers; see votes.Reader.Campaigns.
	Campaigns(votes.Query) ([]votes.Campaign, error)
}

// Limits for sample messages.
const (
	maxSampleBytes       = 64 << 20    // per message
	MaxConcurrentSamples = 4           // messages in memory at a time
	dryRunTimeout        = time.Minute // per message; the same as for real mail
)

// SampleHandler tests the filter and trains the classifier on sample messages.
type SampleHandler struct {
	Node         Node
	Filter       Filter
	MessageSlots chan struct{} // semaphore with capacity MaxConcurrentSamples

	Search  *queues.Search
	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *SampleHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "filter")
	g.WithFile("message/rfc822", "application/mbox").Handle("POST", "/filter/trials", "try-filter",
		"Test the filter on the messages in the request body; returns JSON lines of FilterTrial. Nothing is stored, greylisted or cached", h.dryRunFilter)
	g.WithFile("message/rfc822", "application/mbox").ForAccount(endpoint.ByCaller).Handle("POST", "/filter/lessons", "teach-filter",
		"Train the classifier on the messages in the request body as spam or ham; returns JSON lines of Progress", h.trainFromUpload)
	g.ForAccount(endpoint.ByCaller).Handle("POST", "/messages/{id}/lesson", "teach-message",
		"Train the classifier on a queued, quarantined or removed message as spam or ham", h.trainFromStored)
}

// DryRunQuery describes the SMTP client and envelope for a filter dry run. Omitted values are taken from the
// message header.
type DryRunQuery struct {
	To     string `query:"to" doc:"envelope recipient"`
	Domain string `query:"domain" doc:"a customer domain, as an alternative to the to parameter; uses that domain's recipient from the headers, or else its postmaster"`
	From   string `query:"from" doc:"envelope sender; <> for the null sender"`
	Client string `query:"client" doc:"IP address of the SMTP client"`
	Helo   string `query:"helo" maxLength:"255" doc:"HELO name of the SMTP client"`
}

func (q *DryRunQuery) parse() (out policy.DryRunRequest, err error) {
	if out.Helo = q.Helo; strings.ContainsAny(q.Helo, "\r\n\x00") {
		return out, mail.InvalidField("helo", "must not contain line breaks")
	}
	if q.To != "" {
		if out.To, err = mail.ParseAddress(idn.AddressToASCII(q.To)); err != nil {
			return out, endpoint.Invalid(err)
		}
	}
	if q.Domain != "" {
		if q.To != "" {
			return out, mail.Fail(mail.Invalid, "the parameters to and domain cannot be combined")
		}
		if out.Domain, err = endpoint.ParseDomain(q.Domain); err != nil {
			return out, err
		}
	}
	if q.From != "" {
		from := mail.Null
		if q.From != wire.NullSender && q.From != "<>" {
			if from, err = mail.ParseAddress(idn.AddressToASCII(q.From)); err != nil {
				return out, endpoint.Invalid(err)
			}
		}
		out.From = &from
	}
	if q.Client != "" {
		if out.Client, err = netip.ParseAddr(q.Client); err != nil {
			return out, mail.InvalidField("client", "%s is not an IP address; use a value such as 192.0.2.7", q.Client)
		}
		out.Client = out.Client.Unmap()
	}
	return out, nil
}

func (h *SampleHandler) dryRunFilter(ctx context.Context, in *DryRunQuery) (*huma.StreamResponse, error) {
	q, err := in.parse()
	if err != nil {
		return nil, err
	}
	return h.Streams.Upload(h.Streams.MaxImport(), func(file io.Reader) *huma.StreamResponse {
		return h.Streams.Stream(func(emit func(any) error) error {
			return h.forEachMessage(ctx, file, func(msg policy.Message) error {
				ctx, cancel := context.WithTimeout(ctx, dryRunTimeout)
				defer cancel()
				result, err := h.Filter.DryRun(ctx, q, msg)
				if err != nil {
					return err
				}
				return emit(dryRunToWire(&result))
			})
		})
	}), nil
}

// forEachMessage calls fn for each message in an uploaded file, such as a saved message or an mbox (see
// mbox.Messages). It holds one of h.MessageSlots while it runs.
func (h *SampleHandler) forEachMessage(ctx context.Context, file io.Reader, fn func(policy.Message) error) error {
	select {
	case h.MessageSlots <- struct{}{}:
		defer func() { <-h.MessageSlots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for b, err := range mbox.Messages(file, maxSampleBytes) {
		if err != nil {
			tooLarge := new(mbox.TooLargeError)
			if errors.Is(err, mbox.ErrNotMessage) || errors.Is(err, endpoint.ErrTooLarge) || errors.As(err, &tooLarge) {
				err = endpoint.Invalid(err)
			}
			return err
		}
		if err := fn(messageFromBytes(b)); err != nil {
			return err
		}
	}
	return nil
}

func messageFromBytes(b []byte) policy.Message {
	return policy.Message{Open: func() io.Reader { return bytes.NewReader(b) }, Size: int64(len(b))}
}

// dryRunToWire converts a result with the content that it quotes, because the caller has supplied the message.
func dryRunToWire(result *policy.DryRunResult) wire.FilterTestResult {
	out := wire.FilterTestResult{Helo: result.Client.Helo, From: cmp.Or(string(result.Client.From), wire.NullSender), To: string(result.To), Account: result.Login, Guessed: result.FromHeader,
		Filtered: result.Filtered, Stages: make([]wire.FilterStage, 0, len(result.Steps))}
	if a := result.Client.Addr.Addr(); a.IsValid() {
		out.Client = a.String()
	}
	if r := result.FirstRejection(); r != nil {
		out.Reply = r.String()
	}
	if result.Filtered {
		out.Verdict, out.Score, out.Why = result.Verdict.String(), endpoint.RoundTenth(result.Score), mail.RevealContent(result.Reason)
		if result.Reply.Code != 0 {
			out.Answer = mail.RevealContent(result.Reply.String())
		} else {
			out.Fields = result.PrependHeaders
		}
	}
	for i := range result.Steps {
		step := &result.Steps[i]
		stage := wire.FilterStage{Name: step.Name, Took: step.Duration, Memory: step.Memory}
		if r := step.Rejection; r != nil {
			stage.Reply = r.String()
			stage.Found, stage.Notes = appendNonEmpty(stage.Found, r.Detail), appendNonEmpty(stage.Notes, r.Detail)
		}
		for _, f := range step.Findings {
			stage.Score += f.Score
			f.Note = mail.RevealContent(f.Note)
			note := f.Note
			if f.Class == policy.HasFile {
				note += " [" + f.Setting + "]"
			}
			stage.Found = appendNonEmpty(stage.Found, note)
			if signals := policy.Signals([]policy.Finding{f}); len(signals) > 0 {
				stage.Signals = append(stage.Signals, queues.SignalsToWire(signals)...)
			} else {
				stage.Notes = appendNonEmpty(stage.Notes, note)
			}
		}
		stage.Score, stage.Found = endpoint.RoundTenth(stage.Score), appendNonEmpty(stage.Found, step.Note)
		stage.Notes = appendNonEmpty(stage.Notes, step.Note)
		out.Stages = append(out.Stages, stage)
	}
	return out
}

func appendNonEmpty(list []string, text string) []string {
	if text == "" {
		return list
	}
	return append(list, text)
}
