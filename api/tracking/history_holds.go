package tracking

import (
	"slices"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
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
// because the history does not record them. A release of the queue is omitted if the message had a hold of its own.
func (h *HistoryHandler) holdEvents(c endpoint.Caller, e *history.Entry) (out []wire.HistoryEvent, err error) {
	if e.State == history.StateRefused {
		return nil, nil
	}
	id, queue := " "+e.AttemptID.ID.String(), string(spool.AccountQueue(e.Login))
	end := h.Node.Now()
	if n := len(e.Events); n > 0 && e.State != history.StateWaiting {
		end = e.Events[n-1].At
	}
	var records []holdRecord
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
		stoppedItsQueue := !e.Outbound && e.State != history.StateQuarantined && r.Object == queue && r.At <= end
		if !namesMessage && !stoppedItsQueue {
			continue
		}
		event := wire.HistoryEvent{Time: r.At.Std(), What: kind, By: r.By, Words: c.VisibleReason(r.By, r.Reason)}
		records = append(records, holdRecord{event, r.At, namesMessage})
	}
	slices.Reverse(records)
	out = effectiveHolds(records, e.Events)
	if mail.KindOf(err) == mail.Broken {
		err = nil // return the records that are not corrupt
	}
	return out, err
}

// holdRecord is a hold or release in the audit log.
type holdRecord struct {
	event        wire.HistoryEvent
	at           mail.Time
	namesMessage bool // otherwise it concerns the whole queue
}

// effectiveHolds returns the events of records, without the releases of the queue that left the message on hold. Both
// arguments are oldest first.
func effectiveHolds(records []holdRecord, events []history.Event) (out []wire.HistoryEvent) {
	hasOwnHold := false
	for _, r := range records {
		for len(events) > 0 && events[0].At <= r.at {
			if events[0].Kind == history.Rescanned && events[0].Note.Kind == history.NoteVirus {
				hasOwnHold = true
			}
			events = events[1:]
		}
		isRelease := r.event.What == "let-go"
		if r.namesMessage {
			hasOwnHold = !isRelease
		} else if isRelease && hasOwnHold {
			continue
		}
		out = append(out, r.event)
	}
	return out
}

// addHolds sets OnHold, Held and Virus in the row of a waiting message. Each must apply to every copy that awaits
// delivery. containing lists the queues that have a copy.
func (h *HistoryHandler) addHolds(row *wire.HistoryRow, e *history.Entry, containing []spool.QueueName) {
	now := h.Node.Now()
	var last *spool.Message
	hasOwnHolds := true
	for _, q := range containing {
		awaitsDelivery := q == spool.AccountQueue(e.Login)
		if e.Outbound {
			awaitsDelivery = q.IsOutbound()
		}
		if !awaitsDelivery {
			continue
		}
		msg, state, _ := queues.MessageState(h.Node.Spool(), spool.Item{Queue: q, ID: e.AttemptID.ID}, now)
		if state != wire.StateHold { // an unreadable message counts as not held
			return
		}
		hasOwnHolds = hasOwnHolds && msg.IsHeld(now)
		last = &msg
	}
	row.OnHold = last != nil
	if row.OnHold && hasOwnHolds {
		row.Held = true
		row.Virus = last.Hold.Virus
	}
}
