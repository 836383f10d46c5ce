package api

import (
	"context"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
)

func (s *Server) registerQuarantine(a huma.API) {
	const tag = "quarantine"
	register(a, forReader(forAccount(ofCaller, call("GET", "/quarantine", tag, "list-quarantine", "List quarantined messages, as JSON lines of Quarantined", ScopeRead))), s.listQuarantine)
	register(a, forReader(forAccount(ofCaller, call("GET", "/quarantine/{id}", tag, "get-quarantined", "Get a quarantined message with a preview, once for each account that has it in quarantine", ScopeAdmin))), s.getQuarantined)
	register(a, forReader(forAccount(ofCaller, call("POST", "/quarantine/actions", tag, "act-on-quarantine",
		"Release or remove quarantined messages, by ID or filter; returns JSON lines of Progress", ScopeAdmin))), s.actOnQuarantine)
}

func (s *Server) listQuarantine(ctx context.Context, in *struct {
	wire.Filter
	After string `query:"after" doc:"cursor: continue after this item, given as quarantine/LOGIN:QUEUE_ID"`
	Limit int    `query:"limit" minimum:"0" doc:"maximum number of results; 0 for no limit"`
	Order string `query:"order" enum:"newest,oldest" default:"oldest" doc:"sort order; newest requires a single account"`
	Words bool   `query:"words" doc:"include the From header, subject and a preview, if the caller may read mail"`
}) (*huma.StreamResponse, error) {
	if err := keptOnly(&in.Filter); err != nil {
		return nil, err
	}
	c := callerOf(ctx)
	words := in.Words && (c.Scope == ScopeReader || c.Scope.allows(ScopeAdmin))
	m, err := s.newMatcher(c, &in.Filter, s.now())
	if err != nil {
		return nil, err
	}
	if m.newest = in.Order == "newest"; m.newest && m.queues == nil {
		return nil, mail.Fail(mail.Invalid, "order: newest requires a single account; specify one")
	}
	return s.listAs(m, &in.Filter, in.After, in.Limit, func(h *hit) any {
		out := s.quarantinedOut(c, h)
		if words {
			_ = s.peek(&h.Message, out) // what cannot be read is told all the same
		}
		return out
	})
}

// keptOnly makes a filter one for mail in quarantine.
func keptOnly(f *wire.Filter) error {
	if f.State != "" && f.State != wire.StateQuarantine {
		return mail.Fail(mail.Invalid, fmt.Sprintf("state %s: quarantined mail always has the state quarantine", f.State))
	}
	f.State = wire.StateQuarantine
	return nil
}

func (s *Server) quarantinedOut(c Caller, h *hit) *wire.Quarantined {
	sum, _, _, _ := policy.CutSummary(h.Fields)
	out := &wire.Quarantined{QueueID: h.ID.String(), Account: h.Queue.Login(), Sender: string(h.From), Size: h.Size,
		Arrived: h.Arrived.Std(), Expires: h.Expires.Std(), Verdict: sum.Verdict.String(), Score: sum.Score, Reason: sum.Why, Cause: string(policy.CauseOf(sum.Why, "")), Settings: policy.FileSettings(sum.Why), Apart: string(sum.Apart)}
	out.Barred, _ = s.barred(c, &h.Message) // whoever tries to release it hears of the error
	if h.From.IsNull() {
		out.Sender = wire.NullSender
	}
	for _, r := range h.To {
		if c.Address != "" && !strings.EqualFold(string(r.Address), string(c.Address)) {
			continue // who else gets it is not his to know
		}
		out.Recipients = append(out.Recipients, string(r.Address))
	}
	return out
}

func (s *Server) getQuarantined(ctx context.Context, in *IDPath) (*body[[]wire.Quarantined], error) {
	rows, err := s.hits(ctx, in.ID)
	if err != nil {
		return nil, err
	}
	var out []wire.Quarantined
	for i := range rows {
		if h := &rows[i]; h.state == wire.StateQuarantine {
			q := s.quarantinedOut(callerOf(ctx), h)
			if err := s.peek(&h.Message, q); err != nil {
				return nil, err
			}
			out = append(out, *q)
		}
	}
	if len(out) == 0 {
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("message %s is not in quarantine; to locate it, run \"bsmtpd queue show %s\"", rows[0].ID, rows[0].ID))
	}
	if err := s.noteOpening(ctx, rows, false); err != nil { // its first words are often all of them
		return nil, err
	}
	return &body[[]wire.Quarantined]{out}, nil
}

// Bounds of what is shown of a message: enough to know it again.
const (
	peekBytes  = 1 << 20 // read
	peekText   = 4 << 10 // of one part
	firstWords = 300     // bytes
)

// peek adds what people see of a message first.
func (s *Server) peek(msg *spool.Message, out *wire.Quarantined) error {
	text, err := s.deps.Node.Spool().Open(msg)
	if err != nil {
		return err
	}
	defer text.Close()
	m := mimeparse.Open(io.LimitReader(text, peekBytes), mimeparse.First)
	out.From, out.Subject = m.Header.Text("From"), m.Header.Text("Subject")
	for p := m.Next(); p != nil && out.Words == ""; p = m.Next() {
		if p.IsText() {
			out.Words = shorten(strings.Join(strings.Fields(p.ReadText(peekText).Text), " "))
		}
	}
	return m.Err()
}

func shorten(text string) string {
	if len(text) <= firstWords {
		return text
	}
	end := firstWords
	for !utf8.RuneStart(text[end]) {
		end--
	}
	return text[:end] + "…"
}

func (s *Server) actOnQuarantine(ctx context.Context, in *struct{ Body wire.Action }) (*huma.StreamResponse, error) {
	req := &in.Body
	if a := actions[req.Action]; a != spool.ActRelease && a != spool.ActRemove {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("%s: quarantined mail can only be released or removed", req.Action))
	}
	if len(req.IDs) == 0 {
		f := wire.Filter{}
		if req.Filter != nil {
			f = *req.Filter
		}
		if err := keptOnly(&f); err != nil {
			return nil, err
		}
		req.Filter = &f
	}
	return s.actOn(ctx, req, true)
}

// vouched are a message's fields with a summary that lets it pass at the customer's server, too,
// and says who wanted that. Without the mark nothing there puts it aside once more.
func (s *Server) vouched(msg *spool.Message, keys []policy.Key, by string) (string, error) {
	fields := policy.Unmarked(msg.Fields)
	sum, before, after, found := policy.CutSummary(fields)
	if !found || len(keys) == 0 || len(keys[0].Secret) < policy.MinSecret {
		return fields, nil
	}
	text, err := s.deps.Node.Spool().Open(msg)
	if err != nil {
		return "", err
	}
	defer text.Close()
	header := mimeparse.Open(text, mimeparse.First).Header
	sum.Verdict, sum.Node, sum.At = policy.Accept, s.deps.Name, s.deps.Node.Now()
	sum.Why = strings.TrimSuffix("released by "+by+"; quarantined for: "+sum.Why, "; quarantined for: ")
	return before + sum.Line(keys[0], policy.IdentityOf(header.Get)) + after, nil
}

// quarantine tells of what the filter keeps from the account, if there is some.
func (e *explaining) quarantine() (wire.Check, bool, error) {
	q, _, err := e.s.deps.Node.Spool().Queue(spool.QuarantineQueue(e.acct.Login))
	if err != nil && mail.KindOf(err) != mail.Broken || q.Messages == 0 {
		return wire.Check{}, false, err
	}
	e.kept = int(q.Messages)
	return verdict("quarantine", wire.OK, fmt.Sprintf("if a message is missing: bsmtpd quarantine list --account %s", e.acct.Login),
		"%s in quarantine", plural(int(q.Messages), "message")), true, nil
}
