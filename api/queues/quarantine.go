package queues

import (
	"context"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/listing"
)

// QuarantineHandler serves quarantined messages.
type QuarantineHandler struct {
	Node Node

	Actions      *ActionHandler
	Messages     *MessageHandler
	ReleaseGuard *ReleaseGuard
	Search       *Search
}

// Register adds the handler's endpoints to the API.
func (h *QuarantineHandler) Register(a huma.API) {
	byCaller := endpoint.NewGroup(a, "quarantine").ForAccount(endpoint.ByCaller)
	byCaller.ForQuarantineUser().WithReadScope().Handle("GET", "/quarantine", "list-quarantine",
		"List quarantined messages, as JSON lines of Quarantined", h.listQuarantine)
	byCaller.ForQuarantineUser().Handle("GET", "/quarantine/{id}", "get-quarantined",
		"Get a quarantined message with a preview, once for each account that has it in quarantine", h.getQuarantined)
	byCaller.ForQuarantineUser().ForSpamRelease().Handle("POST", "/quarantine/actions", "act-on-quarantine",
		"Release or remove quarantined messages, by ID or filter; returns JSON lines of Progress", h.actOnQuarantine)
}

func (h *QuarantineHandler) listQuarantine(ctx context.Context, in *struct {
	wire.Filter
	After   string `query:"after" doc:"cursor: continue after this item, given as quarantine/LOGIN:QUEUE_ID"`
	Limit   int    `query:"limit" minimum:"0" doc:"maximum number of results; 0 for no limit"`
	Order   string `query:"order" enum:"newest,oldest" default:"oldest" doc:"oldest sorts by account and then by arrival; newest sorts by arrival alone"`
	Preview bool   `query:"words" doc:"include the From header, subject and a preview, if the caller may read mail"`
}) (*huma.StreamResponse, error) {
	if err := restrictToQuarantine(&in.Filter); err != nil {
		return nil, err
	}
	c := endpoint.CallerOf(ctx)
	m, err := h.Search.newMatcher(c, &in.Filter, h.Node.Now().Std())
	if err != nil {
		return nil, err
	}
	m.newestFirst = in.Order == "newest"
	return h.Messages.listMatches(m, &in.Filter, in.After, in.Limit, func(match *Hit) any {
		out := h.quarantinedToWire(c, match)
		if in.Preview && c.CanReadContent(match.Queue.Login(), endpoint.InQuarantine) {
			_ = h.addPreview(&match.Message, out) // an unreadable message is listed without a preview
		}
		return out
	})
}

// restrictToQuarantine sets the filter's state to quarantine. It returns an error if the filter has a different
// state.
func restrictToQuarantine(f *wire.Filter) error {
	if f.State != "" && f.State != wire.StateQuarantine {
		return mail.Failf(mail.Invalid, "state %s: quarantined mail always has the state quarantine", f.State)
	}
	f.State = wire.StateQuarantine
	return nil
}

// SignalsToWire converts the signals of a spam score to their API form.
func SignalsToWire(signals []policy.Signal) (out []wire.Signal) {
	for _, s := range signals {
		out = append(out, wire.Signal(s))
	}
	return out
}

func (h *QuarantineHandler) quarantinedToWire(c endpoint.Caller, match *Hit) *wire.Quarantined {
	sum, _, _, _ := policy.CutSummary(match.PrependHeaders)
	sum.Reason = mail.ShowContent(sum.MarkedReason, c.CanReadContent(match.Queue.Login(), endpoint.InQuarantine))
	why := sum.Explain()
	out := &wire.Quarantined{QueueID: match.ID.String(), Account: match.Queue.Login(), Sender: senderOf(&match.Message), Size: match.Size,
		Arrived: match.Arrived.Std(), Expires: match.Expires.Std(), Verdict: sum.Verdict.String(), Score: sum.Score,
		Reason: sum.Reason, Cause: why.Cause.Public(), Settings: why.Files, Signals: SignalsToWire(why.Signals), Apart: string(sum.Category)}
	out.Barred, _ = h.ReleaseGuard.denialReason(c, &match.Message) // an attempt to release it reports the error
	for _, r := range match.To {
		if c.Address != "" && !strings.EqualFold(string(r.Address), string(c.Address)) {
			continue // a quarantine user must not see the other recipients
		}
		out.Recipients = append(out.Recipients, string(r.Address))
	}
	return out
}

func (h *QuarantineHandler) getQuarantined(ctx context.Context, in *endpoint.IDPath) (*endpoint.Response[[]wire.Quarantined], error) {
	hits, err := h.Search.Lookup(ctx, in.ID)
	if err != nil {
		return nil, err
	}
	var out []wire.Quarantined
	for i := range hits {
		if match := &hits[i]; match.state == wire.StateQuarantine {
			q := h.quarantinedToWire(endpoint.CallerOf(ctx), match)
			if err := h.addPreview(&match.Message, q); err != nil {
				return nil, err
			}
			out = append(out, *q)
		}
	}
	if len(out) == 0 {
		return nil, mail.Failf(mail.NotFound, "message %s is not in quarantine; to locate it, run \"bsmtpd queue show %s\"", hits[0].ID, hits[0].ID)
	}
	if err := h.Messages.auditView(ctx, hits, false); err != nil { // the preview is often the whole message
		return nil, err
	}
	return endpoint.Respond(out), nil
}

// addPreview adds a message's From and Subject headers and the start of its text to out.
func (h *QuarantineHandler) addPreview(msg *spool.Message, out *wire.Quarantined) error {
	header, text, err := listing.Preview(h.Node.Spool(), msg, "From", "Subject")
	out.From, out.Subject, out.Words = header.Decoded("From"), header.Decoded("Subject"), text
	return err
}

func (h *QuarantineHandler) actOnQuarantine(ctx context.Context, in *struct{ Body wire.Action }) (*huma.StreamResponse, error) {
	req := &in.Body
	if a := actionsByName[req.Action]; a != spool.ActRelease && a != spool.ActRemove {
		return nil, mail.Failf(mail.Invalid, "%s: quarantined mail can only be released or removed", req.Action)
	}
	if endpoint.CallerOf(ctx).ReleasesSpam() && (actionsByName[req.Action] != spool.ActRelease || req.Learn || req.AllowSender) {
		return nil, mail.Fail(mail.Denied, "support and the help desk can only release spam; ask an operator to remove mail, "+
			"train the classifier or allow the sender of a message, which reveals its From address")
	}
	if len(req.IDs) == 0 {
		f := wire.Filter{}
		if req.Filter != nil {
			f = *req.Filter
		}
		if err := restrictToQuarantine(&f); err != nil {
			return nil, err
		}
		req.Filter = &f
	}
	return h.Actions.runAction(ctx, req, true)
}
