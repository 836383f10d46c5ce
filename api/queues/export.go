package queues

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// exportChunkBytes is the most message data in one line of an export.
const exportChunkBytes = 48 << 10

// export serves one wire.Export. It searches twice, so that its memory does not depend on the number of messages: first
// to count and audit them, then to send them.
type export struct {
	*MessageHandler
	wire.Export
	ctx     context.Context
	caller  endpoint.Caller
	matcher *Matcher
	items   map[spool.Item]bool // from IDs; an item without a queue stands for every copy

	summary wire.ExportLine
	audited map[spool.QueueName]exportedQueue
}

// exportedQueue describes the selected messages of one queue.
type exportedQueue struct {
	messages int
	last     mail.ID
}

func (h *MessageHandler) exportMessages(ctx context.Context, in *struct{ Body wire.Export }) (*huma.StreamResponse, error) {
	e := &export{MessageHandler: h, Export: in.Body, ctx: ctx, caller: endpoint.CallerOf(ctx), audited: map[spool.QueueName]exportedQueue{}}
	if err := e.parse(); err != nil {
		return nil, err
	}
	if err := e.count(); err != nil {
		return nil, err
	}
	if err := e.countRelated(); err != nil {
		return nil, err
	}
	if err := e.audit(); err != nil {
		return nil, fmt.Errorf("cannot export the messages because that cannot be recorded in the audit log: %w", err)
	}
	return h.Streams.Stream(e.send), nil
}

// parse validates the selection.
func (e *export) parse() (err error) {
	byFilter := e.All || e.Filter != wire.Filter{}
	if byFilter == (len(e.IDs) > 0) {
		return mail.Fail(mail.Invalid, "specify either ids, or a filter or all")
	}
	e.items = map[spool.Item]bool{}
	for _, ref := range e.IDs {
		item, err := parseCursor(ref)
		if item.ID == 0 {
			item.ID, err = mail.ParseID(ref)
		}
		if err != nil {
			return mail.Failf(mail.Invalid, "%w; select a whole queue with --queue", err)
		}
		e.items[item] = true
	}
	if e.matcher, err = e.Search.newMatcher(e.caller, &e.Filter, e.Node.Now().Std()); err != nil {
		return err
	}
	return CheckAccountExists(e.Node.Directory(), &e.Filter)
}

// find yields the copies that the request names or matches.
func (e *export) find(errp *error) iter.Seq[Hit] {
	if len(e.IDs) == 0 {
		return e.Search.find(e.matcher, Cursor{}, errp)
	}
	var ids []mail.ID
	for item := range e.items {
		ids = append(ids, item.ID)
	}
	slices.Sort(ids)
	return func(yield func(Hit) bool) {
		for _, id := range slices.Compact(ids) {
			hits, err := e.Search.ByID(e.caller, id)
			*errp = cmp.Or(*errp, err)
			for _, h := range hits {
				isNamed := e.items[spool.Item{ID: id}] || e.items[spool.Item{Queue: h.Queue, ID: id}]
				if isNamed && !yield(h) {
					return
				}
			}
		}
	}
}

// withholds reports whether a message is quarantined or has a virus, and was selected neither by ID nor by its state.
func (e *export) withholds(h *Hit) bool {
	isUnsafe := h.Queue.IsQuarantine() || h.Hold.IsForVirus()
	return isUnsafe && len(e.IDs) == 0 && e.Filter.State != h.state
}

// count counts the selected messages. It leaves damaged records for send to report.
func (e *export) count() (err error) {
	withheld := map[string]int{} // by state
	missing := maps.Clone(e.items)
	for h := range e.find(&err) {
		if e.withholds(&h) {
			withheld[h.state]++
			continue
		}
		e.summary.Total++
		q := e.audited[h.Queue]
		e.audited[h.Queue] = exportedQueue{q.messages + 1, max(q.last, h.ID)}
		delete(missing, spool.Item{ID: h.ID})
		delete(missing, spool.Item{Queue: h.Queue, ID: h.ID})
	}
	for item := range missing {
		e.summary.Missing = append(e.summary.Missing, strings.TrimPrefix(string(item.Queue)+CursorSep+item.ID.String(), CursorSep))
	}
	slices.Sort(e.summary.Missing)
	for _, state := range slices.Sorted(maps.Keys(withheld)) {
		what := "held for a virus"
		if state == wire.StateQuarantine {
			what = "in quarantine"
		}
		e.omit(withheld[state], what+"; use --state "+state)
	}
	return endpoint.IgnoreCorrupt(err)
}

func (e *export) omit(n int, advice string) {
	if n > 0 {
		e.summary.Omitted = append(e.summary.Omitted, endpoint.Plural(n, "message")+" "+advice)
	}
}

// countRelated reports the mail that a filter does not cover although a complete export would need it.
func (e *export) countRelated() error {
	namesPlace := e.matcher.State != "" || e.Filter.Queue != ""
	if namesPlace || len(e.IDs) > 0 {
		return nil
	}
	var failure error
	count := func(f wire.Filter) (n int) {
		m, err := e.Search.newMatcher(e.caller, &f, e.matcher.now.Std())
		if err == nil {
			for range e.Search.find(m, Cursor{}, &err) {
				n++
			}
		}
		failure = cmp.Or(failure, endpoint.IgnoreCorrupt(err))
		return n
	}
	for _, place := range [][2]string{{wire.StateQuarantine, "in quarantine"}, {wire.StateTrash, "in the trash"}, {wire.StateDeleted, "that customers deleted"}} {
		f := e.Filter
		f.State = place[0]
		e.omit(count(f), place[1]+"; use --state "+f.State)
	}
	if e.Filter.Account == "" || e.Filter.SelectsSent() {
		return failure
	}
	f := e.Filter
	f.Way = wire.WaySent
	e.omit(count(f), "from the account to remote domains; use --sent")

	// The account's owner may not read the mail of its users.
	users, err := e.Node.Directory().MailboxLogins(f.Account)
	f, n := e.Filter, 0
	for _, f.Account = range users {
		n += count(f)
	}
	e.omit(n, "in user mailboxes; use --account with each login in: bsmtpd mailbox users "+string(e.Filter.Account))
	return cmp.Or(failure, err)
}

// audit records the export. The record lists the queues, so that each customer's audit log gets its part.
func (e *export) audit() error {
	cmd := folders.StartExport{Path: e.Path, By: e.caller.Name, Reason: e.Reason}
	selection := formatFilter(e.caller, &e.Filter)
	if len(e.IDs) > 0 {
		selection = mail.Truncate(strings.Join(e.IDs, " "), maxFilterText)
	}
	cmd.Selection = endpoint.Plural(e.summary.Total, "message") + " of " + selection
	for names := range slices.Chunk(slices.Sorted(maps.Keys(e.audited)), spool.MaxItems) {
		cmd.Queues = nil
		for _, name := range names {
			cmd.Queues = append(cmd.Queues, string(name)+" "+endpoint.Plural(e.audited[name].messages, "message"))
		}
		if err := command.Do(e.ctx, e.Audit, cmd); err != nil {
			return err
		}
	}
	return nil
}

// send emits the summary, and then the messages that had arrived when the export was audited.
func (e *export) send(emit func(any) error) (err error) {
	if err := emit(e.summary); err != nil {
		return err
	}
	buf := make([]byte, exportChunkBytes)
	for h := range e.find(&err) {
		if e.withholds(&h) || h.ID > e.audited[h.Queue].last {
			continue
		}
		// A request for one person's mail must not reveal the other recipients, who may be blind copies.
		h.To = slices.DeleteFunc(h.To, func(r spool.Recipient) bool { return !e.matcher.matchesRecipient(r.Address) })
		end := wire.ExportLine{ID: string(h.Queue) + CursorSep + h.ID.String(), Arrived: h.Arrived.Std()}
		var readErr error
		end.Data, readErr = e.sendData(&h, buf, emit)
		if mail.KindOf(readErr) == mail.Unavailable { // the object store, which would delay every other message too
			return readErr
		}
		if readErr != nil {
			end.Error = e.explain(&h, readErr)
		}
		if err := emit(end); err != nil {
			return err
		}
	}
	return err
}

// explain returns why a message could not be read. Its body is deleted when it is delivered or purged.
func (e *export) explain(h *Hit, readErr error) string {
	hits, err := e.Search.ByID(e.caller, h.ID)
	if err == nil && len(hits) == 0 {
		return "it was delivered or purged during the export"
	}
	return readErr.Error()
}

// sendData emits a message with its envelope, except for the last chunk, which it returns.
func (e *export) sendData(h *Hit, buf []byte, emit func(any) error) ([]byte, error) {
	stored, err := e.Node.Spool().Open(&h.Message)
	if err != nil {
		return nil, err
	}
	defer stored.Close()
	for r := e.WithEnvelope(&h.Message, stored); ; {
		n, err := r.Read(buf)
		if err == io.EOF {
			return buf[:n], nil
		}
		if err == nil {
			err = emit(wire.ExportLine{Data: buf[:n]})
		}
		if err != nil {
			return nil, err
		}
	}
}
