package staff

import (
	"fmt"
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// resultNote returns a note with the result of the action and, if possible, a link to undo it. queues is the number of queue
// holds that it has ended.
func (s *selection) resultNote(queues int, result *wire.Progress) web.Note {
	action := messageActions[s.Action]
	n := web.Note{Kind: "ok", Text: fmt.Sprintf("%s %s.", countObjects(queues, result.Done), action.Done)}
	switch {
	case queues == 0 && result.Done == 0:
		n = web.Note{Kind: "look", Text: "Nothing was " + action.Done + "."}
	case s.Filter.By != "message" && len(s.IDs) == 0:
		n.Text += " Queue statistics update within 10 seconds."
	}
	if queues == 0 && result.Unchanged > 0 {
		n.Text += " " + s.describeUnchanged(result.Unchanged)
	}
	if result.InMailboxes > 0 {
		n.Text += fmt.Sprintf(" This includes %s stored in mailboxes.", countMessages(result.InMailboxes))
	}
	if result.Missing > 0 {
		n.Text += fmt.Sprintf(" %s had already left the queue.", countMessages(result.Missing))
	}
	if result.Barred > 0 {
		n.Kind = "look"
		n.Text += fmt.Sprintf(" Only an operator can release the other %s.", countMessages(result.Barred))
	}
	if result.Failed > 0 {
		n.Kind = "look"
		n.Text += fmt.Sprintf(" %s could not be %s.", countMessages(result.Failed), action.Done)
		result.Warnings = append(result.Warnings, result.Errors[:min(len(result.Errors), maxNoteErrors)]...)
	}
	if result.Undo != nil && action.undoAction != "" {
		q := url.Values{"do": {action.undoAction}, fieldUndo: {formatUndo(result.Undo)}}
		n.Undo, n.UndoLabel = "/confirm?"+q.Encode(), messageActions[action.undoAction].Verb+"…"
	}
	return withWarnings(n, result.Warnings)
}

// describeUnchanged says why the action has no effect on n messages. It returns "" if n is 0.
func (s *selection) describeUnchanged(n int64) string {
	switch reason := wire.UnchangedReasons[s.Action]; n {
	case 0:
		return ""
	case 1:
		return "1 selected message is " + reason + "."
	default:
		return fmt.Sprintf("%d selected messages are %s.", n, reason)
	}
}

// countObjects returns a phrase such as "2 messages" or "1 queue and 2 messages".
func countObjects(queues int, messages int64) string {
	switch text := plural(queues, "queue"); {
	case queues == 0:
		return countMessages(messages)
	case messages == 0:
		return text
	default:
		return text + " and " + countMessages(messages)
	}
}

func countMessages(n int64) string { return plural(n, "message") }

// plural returns a number with an English noun that has a regular plural.
func plural[N int | int64](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return web.Formatter{Lang: web.English}.Number(n) + " " + noun
}
