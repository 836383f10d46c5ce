package tracking

import (
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// maxHoldRecords limits how many audit records holdEvents reads for one message.
const maxHoldRecords = 20_000

// holdKinds maps audit actions to history events.
var holdKinds = map[string]string{"queue hold": "held", "queue release": "let-go"}

// holdEvents returns the holds and releases of a message or its queue, oldest first. They come from the audit log,
// because the history does not record them.
func (h *HistoryHandler) holdEvents(e *history.Entry) (out []wire.HistoryEvent, err error) {
	if e.State == history.StateRefused {
		return nil, nil
	}
	id, queue := " "+e.AttemptID.ID.String(), string(spool.AccountQueue(e.Login))
	end := h.Node.Now()
	if n := len(e.Events); n > 0 && e.State != history.StateWaiting {
		end = e.Events[n-1].At
	}
	scanned := 0
	for r := range h.Node.Directory().AuditNewest(0, &err) {
		if scanned++; scanned > maxHoldRecords || r.At < e.At {
			break
		}
		kind := holdKinds[r.Action]
		if kind == "" {
			continue
		}
		namesMessage := slices.ContainsFunc(strings.Split(r.After, "\n"), func(item string) bool {
			q, _, _ := strings.Cut(item, " ")
			return strings.HasSuffix(item, id) && (e.Outbound || q == queue)
		})
		if !namesMessage && (e.Outbound || r.Object != queue || r.At > end) {
			continue
		}
		out = append(out, wire.HistoryEvent{Time: r.At.Std(), What: kind, By: r.By, Words: r.Reason})
	}
	slices.Reverse(out)
	if mail.KindOf(err) == mail.Broken {
		err = nil // return the records that are not corrupt
	}
	return out, err
}
