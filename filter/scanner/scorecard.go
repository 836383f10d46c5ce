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

// scorecard is Rspamd's answer. Only action and score must be there. The rest comes from rules in
// Lua, where an empty table is a list as well as an object, so each part is understood or left out.
type scorecard struct {
	Action   string          `json:"action"`
	Score    *float64        `json:"score"`
	Required float64         `json:"required_score"`
	Skipped  bool            `json:"is_skipped"` // by a rule of its operator
	Subject  json.RawMessage `json:"subject"`
	Symbols  json.RawMessage `json:"symbols"`
	Messages json.RawMessage `json:"messages"`
	Milter   json.RawMessage `json:"milter"`
}

type symbol struct {
	Score   float64         `json:"score"`
	Options json.RawMessage `json:"options"`
}

// usualRequired is the score from which Rspamd rejects, where it does not say.
const usualRequired = 15

// maxOptions is how many details of a symbol are kept.
const maxOptions = 5

func readRspamd(text []byte, m Message) (Result, error) {
	var c scorecard
	if err := json.Unmarshal(text, &c); err != nil {
		return Result{}, fmt.Errorf("invalid rspamd response: %w: %q", err, clean(string(text[:min(len(text), 80)])))
	}
	if c.Action == "" || c.Score == nil {
		return Result{}, fmt.Errorf("rspamd response lacks an action or score: %q", clean(string(text[:min(len(text), 80)])))
	}
	r := Result{Scored: true, Score: *c.Score, Threshold: c.Required}
	if !(r.Threshold > 0) {
		r.Threshold = usualRequired
	}
	r.decide(c.Action, part[struct {
		SMTP string `json:"smtp_message"`
	}](c.Messages).SMTP)
	if r.Action == Tag {
		r.Subject = clean(part[string](c.Subject))
	}
	if c.Skipped {
		r.reason(Reason{Name: "skipped"})
	}
	r.symbols(part[map[string]json.RawMessage](c.Symbols))
	r.change(part[changes](c.Milter), m)
	return r, nil
}

// part reads a part of an answer; the zero value is one that is not there, or of another form.
func part[T any](raw json.RawMessage) T {
	var v, none T
	if len(raw) == 0 || json.Unmarshal(raw, &v) != nil {
		return none
	}
	return v
}

// decide translates Rspamd's action. Words for the sender come with one that was forced, and
// then the score means nothing: the action holds, whatever the thresholds are.
func (r *Result) decide(action, words string) {
	r.Forced = words != ""
	switch action {
	case "no action", "greylist": // it would greylist, which was done at RCPT
	case "add header", "rewrite subject":
		r.Action = Tag
	case "soft reject":
		r.Action, r.Forced = Defer, true
		r.Reply = reply(words, 451, mail.Status{4, 7, 1}, "please send the message again later")
	case "reject":
		r.Action = Reject
		r.Reply = reply(words, 550, mail.Status{5, 7, 1}, "the message looks like spam")
	default: // discard, quarantine, or a name of one's own; nothing is dropped silently
		r.Action, r.Forced = Quarantine, true
		r.reason(Reason{Name: action, Text: words})
	}
}

func (r *Result) symbols(all map[string]json.RawMessage) {
	var list []Reason
	for name, raw := range all {
		s := part[symbol](raw)
		options := part[[]string](s.Options)
		list = append(list, Reason{name, s.Score, strings.Join(options[:min(len(options), maxOptions)], ", ")})
	}
	slices.SortFunc(list, func(a, b Reason) int {
		return cmp.Or(-cmp.Compare(math.Abs(a.Score), math.Abs(b.Score)), cmp.Compare(a.Name, b.Name))
	})
	for _, x := range list[:min(len(list), maxReasons)] {
		r.reason(x)
	}
}

// changes are what Rspamd would have a milter do.
type changes struct {
	Add    map[string]json.RawMessage `json:"add_headers"`
	Remove map[string]json.RawMessage `json:"remove_headers"`
}

// change takes the fields over. Each is a text, an object with a place among them, or a list
// of such.
func (r *Result) change(p changes, m Message) {
	type placed struct {
		Name  string
		Value string `json:"value"`
		Order int    `json:"order"`
	}
	var list []placed
	for name, raw := range p.Add {
		all := part[[]json.RawMessage](raw)
		if all == nil {
			all = []json.RawMessage{raw}
		}
		for _, one := range all {
			f := part[placed](one)
			if f.Value == "" {
				f.Value = part[string](one)
			}
			f.Name = name
			list = append(list, f)
		}
	}
	slices.SortStableFunc(list, func(a, b placed) int { return cmp.Or(cmp.Compare(a.Order, b.Order), cmp.Compare(a.Name, b.Name)) })
	for _, f := range list {
		r.add(f.Name, f.Value, false)
	}
	gone := slices.Sorted(maps.Keys(p.Remove))
	for _, name := range gone[:min(len(gone), maxChanges)] { // for each the header is read again
		if m.has(name, 1) {
			r.ignore("remove header " + name)
		}
	}
}
