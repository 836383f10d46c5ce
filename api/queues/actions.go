package queues

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// ActionHandler applies an action, such as hold, release or remove, to selected messages.
type ActionHandler struct {
	Node       Node
	Filter     Filter
	Forwarding Forwarding
	Log        *slog.Logger
	MailLog    *metric.MailLog  // may be nil
	Name       string           // this node's name
	Replica    endpoint.Replica // may be nil

	ReleaseGuard *ReleaseGuard
	Search       *Search
	Streams      *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *ActionHandler) Register(a huma.API) {
	endpoint.Register(a, endpoint.Operation("POST", "/messages/selections", "messages", "select-messages", "Preview the messages that an action would affect: count, owners and subjects", endpoint.ScopeAdmin), h.selectMessages)
	endpoint.Register(a, endpoint.ForAccount(endpoint.OfCaller, endpoint.Operation("POST", "/messages/actions", "messages", "act-on-messages",
		"Hold, release, retry, bounce, remove, requeue or purge messages, by ID or filter; returns JSON lines of Progress", endpoint.ScopeAdmin)), h.act)
}

var actions = map[string]spool.Action{"hold": spool.ActHold, "release": spool.ActRelease, "retry": spool.ActRetry,
	"bounce": spool.ActBounce, "remove": spool.ActRemove, "requeue": spool.ActRequeue, "purge": spool.ActPurge}

func (h *ActionHandler) act(ctx context.Context, in *struct{ Body wire.Action }) (*huma.StreamResponse, error) {
	if in.Body.Learn {
		return nil, mail.Fail(mail.Invalid, "learn: applies only to quarantined mail; to train on other mail, use /messages/{id}/lesson")
	}
	return h.actOn(ctx, &in.Body, false)
}

// actOn acts on mail in quarantine, or (kept false) on other mail.
func (h *ActionHandler) actOn(ctx context.Context, req *wire.Action, kept bool) (*huma.StreamResponse, error) {
	w := &worker{h: h, ctx: ctx, kept: kept, cmd: spool.Act{Action: actions[req.Action], By: endpoint.CallerOf(ctx).Name, Reason: req.Reason}, dry: req.DryRun, learn: req.Learn}
	c := endpoint.CallerOf(ctx)
	if c.Address != "" && req.Learn {
		return nil, mail.Fail(mail.Denied, "only the account owner can train the classifier, because training affects the whole account")
	}
	var err error
	if w.scope, err = newActionScope(c, req); err != nil {
		return nil, err
	}
	if (len(req.IDs) > 0) == (req.Filter != nil || req.All) {
		return nil, mail.Fail(mail.Invalid, "specify exactly one of ids, filter and all")
	}
	if len(req.IDs) > 0 {
		if len(req.Queues)+len(req.Without) > 0 || req.Undo != nil || !req.At.IsZero() {
			return nil, mail.Fail(mail.Invalid, "at, queues, without and undo require a filter and cannot be combined with ids")
		}
		ids, err := parseIDs(req.IDs)
		if err != nil {
			return nil, err
		}
		w.named = true
		return h.Streams.Progress(func(p *endpoint.Reporter) error {
			w.Reporter = p
			defer w.undoable(h.Node.Now())
			return w.byIDs(ids)
		}), nil
	}
	m, err := h.actionFilter(c, req, h.Node.Now().Std())
	if err == nil {
		err = cmp.Or(HasAccount(h.Node.Directory(), req.Filter), h.applyScope(m, w.scope, c, req))
	}
	if err != nil {
		return nil, err
	}
	w.cmd.Filter = filterText(c, req.Filter)
	if n := len(req.Queues); n > 0 {
		w.cmd.Filter = strings.TrimPrefix(w.cmd.Filter+" ", "ALL ") + endpoint.Plural(n, "queue")
	}
	if d := req.Undo; d != nil {
		w.cmd.Filter = strings.TrimSpace(strings.TrimPrefix(w.cmd.Filter, "ALL") + " undo of the action by " + d.By + " at " + d.Since.UTC().Format(time.RFC3339))
	}
	return h.Streams.Progress(func(p *endpoint.Reporter) error {
		w.Reporter = p
		defer w.undoable(h.Node.Now())
		return w.byFilter(m)
	}), nil
}

// apart is how far the clocks of nodes surely are at most: rows have the leader's time, and this may be another node.
// In less nobody does two things that he would undo one by one.
const apart = 5 * time.Second

// undoable tells by what the action can be found again, in the time of the rows.
func (w *worker) undoable(since mail.Time) {
	until := w.h.Node.Now()
	if w.h.Replica != nil {
		since, until = since.Add(-apart), until.Add(apart)
	}
	switch w.cmd.Action {
	case spool.ActHold, spool.ActBounce, spool.ActRemove:
		if w.Done > 0 && !w.dry {
			w.Undo = &wire.Deed{By: w.cmd.By, Since: since.Std(), Until: until.Std()}
		}
	}
}

func parseIDs(list []string) ([]mail.ID, error) {
	seen := make(map[mail.ID]bool, len(list))
	var out []mail.ID
	for _, text := range list {
		id, err := mail.ParseID(text)
		if err != nil {
			return nil, endpoint.Invalid(err)
		}
		if !seen[id] {
			seen[id] = true
			out = append(out, id)
		}
	}
	return out, nil
}

// actionFilter is the filter of an action. An empty one is every message there
// is, which somebody must have meant.
func (h *ActionHandler) actionFilter(c endpoint.Caller, req *wire.Action, now time.Time) (*Matcher, error) {
	f := wire.Filter{}
	if req.Filter != nil {
		f = *req.Filter
	}
	removed := actions[req.Action].AppliesToTrash()
	switch {
	case req.Deleted:
		f.State = wire.StateDeleted
	case removed && f.State == "":
		f.State = wire.StateTrash
	}
	if removed != wire.InTrash(f.State) {
		return nil, mail.Fail(mail.Invalid, "requeue and purge apply only to removed mail (state trash, returned or deleted); "+
			"the other actions apply only to mail that has not been removed")
	}
	empty := f
	empty.State = ""
	if empty == (wire.Filter{}) && !req.All && len(req.Queues) == 0 && req.Undo == nil {
		return nil, mail.Fail(mail.Invalid, "an empty filter matches every message of every account; set all to true to confirm")
	}
	if !req.At.IsZero() {
		now = req.At
	}
	m, err := h.Search.newMatcher(c, &f, now)
	if err == nil {
		err = m.choose(c, req)
	}
	if err != nil {
		return nil, err
	}
	// Notifications of this very action, and mail that comes meanwhile, are not
	// what was counted and meant.
	m.arrived = mail.At(now)
	return m, nil
}

// maxFilterText bounds what the audit keeps of a filter.
const maxFilterText = 500

// filterText is a filter for the audit: "sender=@spam.example min_age=2h".
func filterText(c endpoint.Caller, f *wire.Filter) string {
	if f == nil {
		f = &wire.Filter{}
	}
	if *f == (wire.Filter{}) && c.Account == "" {
		return "ALL"
	}
	var words []string
	add := func(name, value string) {
		if value != "" && value != "0" {
			words = append(words, name+"="+value)
		}
	}
	add("account", string(cmp.Or(c.Account, f.Account)))
	add("queue", f.Queue)
	add("domain", f.Domain)
	add("sender", f.Sender)
	add("recipient", f.Recipient)
	add("whom", f.Whom)
	add("min_age", f.MinAge)
	add("max_age", f.MaxAge)
	add("min_size", strconv.FormatInt(f.MinSize, 10))
	add("max_size", strconv.FormatInt(f.MaxSize, 10))
	add("state", f.State)
	add("rule", strconv.FormatUint(f.Rule, 10))
	text := strings.Join(words, " ")
	return strings.ToValidUTF8(text[:min(len(text), maxFilterText)], "")
}

// worker does one action in batches.
type worker struct {
	*endpoint.Reporter
	h   *ActionHandler
	ctx context.Context
	cmd spool.Act // without its items
	dry bool

	scope actionScope

	recipients int // of the messages since the last command

	kept  bool // in quarantine: "release" lets messages out of it
	learn bool // and the filter is taught what that means
	named bool // the caller has named each message
}

// chosen are the rows of a message that somebody means who names its ID. Mail in quarantine
// is not what an action on a queue is about, unless it stands nowhere else: then the spool
// says what can be done with it.
func (w *worker) chosen(rows []hit) (out []spool.Item) {
	var aside []spool.Item
	for i := range rows {
		switch h := &rows[i]; {
		case !w.scope.covers(h), w.refusesFormer(h):
		case h.removed == nil && h.Queue.IsQuarantine() != w.kept:
			aside = append(aside, h.item())
		default:
			out = append(out, h.item())
			w.weigh(h)
		}
	}
	if len(out) == 0 && !w.kept {
		return aside
	}
	return out
}

// MaxActedOn is how many recipients end a command before it has spool.MaxItems messages. Each may have an entry in a
// folder, and nothing else is applied meanwhile.
const MaxActedOn = 5000

// weigh counts the recipients of a message, and tells who only looks how much it holds.
func (w *worker) weigh(h *hit) {
	w.recipients += len(h.To)
	if w.dry {
		w.Bytes += h.Size
	}
}

func (w *worker) byIDs(ids []mail.ID) error {
	w.DryRun = w.dry
	var items []spool.Item
	for _, id := range ids {
		rows, err := w.h.Search.ByID(endpoint.CallerOf(w.ctx), id)
		if err != nil {
			return err
		}
		failed := w.Failed
		its := w.chosen(rows)
		if len(its) == 0 && w.Failed == failed {
			w.Seen++
			w.Missing++
			w.explainDeleted(rows)
		}
		items = append(items, its...)
		for len(items) >= spool.MaxItems {
			if err := w.do(items[:spool.MaxItems]); err != nil {
				return err
			}
			items = items[spool.MaxItems:]
		}
		if w.recipients >= MaxActedOn {
			if err := w.do(items); err != nil {
				return err
			}
			items = nil
		}
	}
	return w.do(items)
}

func (w *worker) byFilter(m *Matcher) error {
	w.DryRun = w.dry
	var err error
	items := make([]spool.Item, 0, spool.MaxItems)
	for h := range w.h.Search.find(m, Cursor{}, &err) {
		if !m.chosen(&h) || w.scope.skipsStored(m, &h, &w.MailboxCounts) || w.refusesFormer(&h) {
			continue
		}
		w.weigh(&h)
		if items = append(items, h.item()); len(items) == spool.MaxItems || w.recipients >= MaxActedOn {
			if derr := w.do(items); derr != nil {
				return derr
			}
			items = make([]spool.Item, 0, spool.MaxItems)
		}
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return err
	}
	if derr := w.do(items); derr != nil {
		return derr
	}
	return err
}

// do acts on at most MaxItems messages. The node waits for those that may be on the
// wire; what is busy after that is told as failed, and the work goes on.
func (w *worker) do(items []spool.Item) error {
	if w.recipients = 0; len(items) == 0 {
		return w.Tell()
	}
	w.Seen += int64(len(items))
	items, err := w.permitted(items)
	if err != nil {
		return w.stopped(err)
	}
	if len(items) == 0 {
		return w.Tell()
	}
	if w.dry {
		w.Done += int64(len(items))
		w.scope.count(&w.MailboxCounts, items, len(items))
		return w.Tell()
	}
	if w.learn {
		if err := w.teach(items); err != nil {
			return w.stopped(err)
		}
	}
	cmd := w.cmd
	cmd.Items = items
	act := w.h.Node.Act
	if w.kept && cmd.Action == spool.ActRelease {
		act = w.h.letOut
	}
	out, err := w.patiently(items, func() (spool.ActResult, error) { return act(w.ctx, cmd) })
	w.count(items, out)
	if err != nil && len(out.Busy) == 0 {
		return w.stopped(err)
	}
	for _, it := range out.Busy {
		w.Fail(fmt.Sprintf("%s: queue %s is being delivered and the message may be in transit; try again", it.ID, it.Queue))
	}
	return w.Tell()
}

// silence is how long nobody is told why nothing happens.
const silence = 2 * time.Second

// patiently tells the caller for what an action waits, if it does not end soon.
func (w *worker) patiently(items []spool.Item, act func() (spool.ActResult, error)) (out spool.ActResult, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		out, err = act()
	}()
	select {
	case <-done:
		return out, err
	case <-time.After(silence):
	}
	if w.Waits = w.h.whoSends(items); w.Waits != "" && w.Gone == nil {
		w.Gone = w.Send()
	}
	w.Waits = ""
	<-done
	return out, err
}

// whoSends names a session that may be sending one of these messages; empty: there is none.
func (h *ActionHandler) whoSends(items []spool.Item) string {
	now, last := h.Node.Now(), spool.QueueName("")
	for _, it := range items {
		if it.Queue == last {
			continue
		}
		last = it.Queue
		if q, ok, err := h.Node.Spool().Queue(it.Queue); err == nil && ok && q.Claim != nil && q.Claim.Until > now {
			return fmt.Sprintf("node %s is delivering mail from %s and has been asked to stop", q.Claim.Node, it.Queue)
		}
	}
	return ""
}

func (w *worker) stopped(err error) error {
	return &mail.Error{Kind: mail.KindOf(err), Err: fmt.Errorf("stopped after %d messages: %w", w.Done, err)}
}

// count adds one answer, and writes the mail log where it is certain what
// happened to each message.
func (w *worker) count(items []spool.Item, out spool.ActResult) {
	w.Done += int64(out.Done)
	w.scope.count(&w.MailboxCounts, items, out.Done)
	w.Missing += int64(out.Missing)
	for _, text := range out.Refused {
		w.Fail(text)
	}
	if out.Done+len(out.Busy) != len(items) {
		if out.Done == 0 {
			return
		}
		w.h.Log.Info("queue action applied", "action", w.cmd.Action.String(), "by", w.cmd.By, "reason", w.cmd.Reason,
			"done", out.Done, "missing", out.Missing, "refused", len(out.Refused))
		return
	}
	busy := make(map[spool.Item]bool, len(out.Busy))
	for _, it := range out.Busy {
		busy[it] = true
	}
	for _, it := range items {
		if !busy[it] {
			w.h.MailLog.OperatorAction(it.ID, string(it.Queue), w.cmd.Action.String(), w.cmd.By, w.cmd.Reason)
		}
	}
}
