package scanner

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"bsmtpd/mail"
)

// rspamdResponse is the JSON response of /checkv2. Only action and score are required. The other parts come from
// Lua rules, where an empty table may be encoded as an array or an object, so each is decoded separately and
// ignored if that fails.
type rspamdResponse struct {
	Action   string          `json:"action"`
	Score    *float64        `json:"score"`
	Required float64         `json:"required_score"`
	Skipped  bool            `json:"is_skipped"` // Rspamd's configuration exempted the message
	Subject  json.RawMessage `json:"subject"`
	Symbols  json.RawMessage `json:"symbols"`
	Messages json.RawMessage `json:"messages"`
	Milter   json.RawMessage `json:"milter"`
}

// errGreylisted reports that Rspamd's greylisting has preempted the scan, or may have hidden a forced action.
var errGreylisted = errors.New("rspamd greylisted the message instead of scanning it; set enabled = false in its greylist.conf")

// defaultRejectScore is the reject threshold assumed if Rspamd does not report one.
const defaultRejectScore = 15

func parseRspamdResponse(data []byte, m Message) (Result, error) {
	var resp rspamdResponse
	if err := json.Unmarshal(data, &resp); err != nil {
		return Result{}, fmt.Errorf("invalid rspamd response: %w: %q", err, sanitize(string(data[:min(len(data), 80)])))
	}
	if resp.Action == "" || resp.Score == nil {
		return Result{}, fmt.Errorf("rspamd response lacks an action or score: %q", sanitize(string(data[:min(len(data), 80)])))
	}
	r := Result{Scored: true, Score: *resp.Score, Threshold: resp.Required}
	if !(r.Threshold > 0) {
		r.Threshold = defaultRejectScore
	}
	symbols := parseSymbols(resp.Symbols)
	action, replyText := resp.Action, decodeOrZero[struct {
		SMTP string `json:"smtp_message"`
	}](resp.Messages).SMTP
	forced := symbols.forcedActions()
	// The action of greylisting is configurable. Its message distinguishes it from an action that the score causes.
	byGreylisting := action == "soft reject" || replyText != "" && (action == "greylist" || action == "no action")
	if greylisted, early := symbols.greylisting(); greylisted && byGreylisting {
		if early || len(forced) > 0 {
			return Result{}, errGreylisted
		}
		action, replyText = "greylist", ""
	}
	// Rspamd does not report that a rule has forced the action, so it is inferred.
	r.Forced = replyText != "" || resp.Skipped || slices.Contains(forced, action) || action == "reject" && r.Score < resp.Required
	r.setRspamdAction(action, replyText)
	if r.Action == Tag {
		r.Subject = sanitize(decodeOrZero[string](resp.Subject))
	}
	if resp.Skipped {
		r.addReason(Reason{Name: "skipped"})
	}
	r.addSymbols(symbols)
	r.applyRspamdChanges(decodeOrZero[rspamdChanges](resp.Milter), m)
	return r, nil
}

// decodeOrZero decodes raw, and returns the zero value if it is missing or has another type.
func decodeOrZero[T any](raw json.RawMessage) T {
	var v, zero T
	if len(raw) == 0 || json.Unmarshal(raw, &v) != nil {
		return zero
	}
	return v
}

// setRspamdAction translates Rspamd's action. r.Forced must already be set.
func (r *Result) setRspamdAction(action, replyText string) {
	switch action {
	case "no action":
	case "greylist": // greylisting was already done at RCPT, so the score decides
		r.Forced = false
	case "add header", "rewrite subject":
		r.Action = Tag
	case "soft reject":
		r.Action, r.Forced = Defer, true
		r.Reply = newReply(replyText, 451, mail.Status{4, 7, 1}, "please send the message again later")
	case "reject":
		r.Action = Reject
		r.Reply = newReply(replyText, 550, mail.Status{5, 7, 1}, "the message looks like spam")
	default: // discard, quarantine or a custom action; mail is never dropped silently
		r.Action, r.Forced = Quarantine, true
		r.addReason(Reason{Name: action, Text: replyText})
	}
}

// rspamdChanges holds the header modifications from the milter section of a response.
type rspamdChanges struct {
	Add    map[string]json.RawMessage `json:"add_headers"`
	Remove map[string]json.RawMessage `json:"remove_headers"`
}

// applyRspamdChanges adds the requested headers to r and records removals as ignored. Each added header is a
// string, an object with a value and an order, or an array of those.
func (r *Result) applyRspamdChanges(changes rspamdChanges, m Message) {
	type orderedHeader struct {
		Name  string
		Value string `json:"value"`
		Order int    `json:"order"`
	}
	var list []orderedHeader
	for name, raw := range changes.Add {
		values := decodeOrZero[[]json.RawMessage](raw)
		if values == nil {
			values = []json.RawMessage{raw}
		}
		for _, value := range values {
			f := decodeOrZero[orderedHeader](value)
			if f.Value == "" {
				f.Value = decodeOrZero[string](value)
			}
			f.Name = name
			list = append(list, f)
		}
	}
	slices.SortStableFunc(list, func(a, b orderedHeader) int {
		return cmp.Or(cmp.Compare(a.Order, b.Order), cmp.Compare(a.Name, b.Name))
	})
	for _, f := range list {
		r.addHeader(f.Name, f.Value, false)
	}
	removed := slices.Sorted(maps.Keys(changes.Remove))
	for _, name := range removed[:min(len(removed), maxChanges)] { // limited, because each check rereads the header
		if m.hasHeader(name, 1) {
			r.addIgnored("remove header " + name)
		}
	}
}
