package scanner

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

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

// rspamdSymbol is the result of one Rspamd rule.
type rspamdSymbol struct {
	Score   float64         `json:"score"`
	Options json.RawMessage `json:"options"`
}

// defaultRejectScore is the reject threshold assumed if Rspamd does not report one.
const defaultRejectScore = 15

// maxSymbolOptions is the number of a symbol's options that are kept.
const maxSymbolOptions = 5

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
	r.setRspamdAction(resp.Action, decodeOrZero[struct {
		SMTP string `json:"smtp_message"`
	}](resp.Messages).SMTP)
	if r.Action == Tag {
		r.Subject = sanitize(decodeOrZero[string](resp.Subject))
	}
	if resp.Skipped {
		r.addReason(Reason{Name: "skipped"})
	}
	r.addSymbols(decodeOrZero[map[string]json.RawMessage](resp.Symbols))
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

// setRspamdAction translates Rspamd's action. Reply text accompanies a forced action, which applies regardless of
// the score and thresholds.
func (r *Result) setRspamdAction(action, replyText string) {
	r.Forced = replyText != ""
	switch action {
	case "no action", "greylist": // greylisting was already done at RCPT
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

func (r *Result) addSymbols(symbols map[string]json.RawMessage) {
	var list []Reason
	for name, raw := range symbols {
		s := decodeOrZero[rspamdSymbol](raw)
		options := decodeOrZero[[]string](s.Options)
		list = append(list, Reason{name, s.Score, strings.Join(options[:min(len(options), maxSymbolOptions)], ", ")})
	}
	slices.SortFunc(list, func(a, b Reason) int {
		return cmp.Or(-cmp.Compare(math.Abs(a.Score), math.Abs(b.Score)), cmp.Compare(a.Name, b.Name))
	})
	for _, reason := range list[:min(len(list), maxReasons)] {
		r.addReason(reason)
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
