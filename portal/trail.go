package portal

import (
	"encoding/json"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// trailLine is a record of the audit as a customer reads it.
type trailLine struct {
	wire.AuditRecord
	What    string
	Who     string
	Details []string
	Message string // ID of the one that it is about, which has a page
}

func (v *visit) trailLines(all []wire.AuditRecord) (out []trailLine) {
	for _, r := range all {
		l := trailLine{AuditRecord: r, What: r.Action, Who: v.say("trail.us")}
		if name := trailName(r.Action); v.has(name) {
			l.What = v.say(name)
		}
		if who, ok := v.himself(r.By); ok {
			l.Who = who
		} else if kind, who, _ := strings.Cut(r.By, "/"); kind == "reader" || kind == "person" || kind == "oidc" {
			l.Who = who
		}
		_, at, _ := strings.Cut(r.Object, "/")
		at, id, _ := strings.Cut(at, " ")
		if _, err := mail.ParseID(id); err == nil {
			l.Message = id
		} else if at != string(v.login()) {
			l.Details = append(l.Details, strings.TrimSpace(at+" "+id))
		}
		l.Details = append(l.Details, v.changes(&r)...)
		if r.Reason != "" {
			l.Details = append(l.Details, v.reasonText(r.By, r.Reason))
		}
		out = append(out, l)
	}
	return out
}

// trailName is the name of the sentence for an action.
func trailName(action string) string { return "trail." + strings.ReplaceAll(action, " ", "-") }

// himself says who the customer is to whoever reads his pages: himself, or, to his partner and to us, somebody with a name.
func (v *visit) himself(by string) (string, bool) {
	switch {
	case by == "" || by != v.me.Name && by != "account/"+string(v.login()):
		return "", false
	case by == v.me.Name || v.me.Role == "customer":
		return v.say("trail.you"), true
	}
	return string(v.login()), true
}

// changes are what was changed, in words that stand on his pages.
func (v *visit) changes(r *wire.AuditRecord) (out []string) {
	switch r.Action {
	case "account order":
		var o struct{ Offer, Price string }
		if json.Unmarshal([]byte(r.After), &o) == nil {
			out = append(out, o.Offer+", "+o.Price)
		}
	case "filter set":
		before, after := chosenIn(r.Before), chosenIn(r.After)
		for _, key := range strings.Fields(r.Before + " " + r.After) {
			key, _, _ = strings.Cut(key, "=")
			if name := "filter." + key; before[key] != after[key] && v.has(name) {
				text := v.say(name)
				if value := name + "=" + after[key]; v.has(value) {
					text += ": " + v.say(value)
				}
				out = append(out, text)
				after[key] = before[key] // told
			}
		}
	case "account set", "domain set", "domain ages":
		fields, _ := r.Changes()
		for _, f := range fields {
			if name := "trail.field-" + f.Name; v.has(name) {
				out = append(out, v.say(name)+": "+v.valueOf(f.Old)+" → "+v.valueOf(f.New))
			}
		}
	}
	return out
}

// chosenIn reads settings of the filter as the audit has them.
func chosenIn(text string) map[string]string {
	out := map[string]string{}
	for word := range strings.FieldsSeq(text) {
		if key, value, ok := strings.Cut(word, "="); ok {
			out[key] = value
		}
	}
	return out
}

func (v *visit) valueOf(value string) string {
	if value == "" {
		return "–"
	}
	if name := "trail.value-" + value; v.has(name) {
		return v.say(name)
	}
	return value
}

type customerTrailPage struct {
	Frame
	Lines []trailLine
	Next  uint64
	Since wire.Trail
}

// maxLooks bounds how far back one page goes when there is little to show.
const maxLooks = 5

func customerTrail(v *visit) error {
	p := &customerTrailPage{Frame: Frame{Title: v.say("trail.title"), Current: "settings"}}
	after := uint64(int64Of(v.query("after")))
	for range maxLooks {
		t, err := v.api.Trail(v.ctx, v.login(), after, 50)
		if err != nil {
			return err
		}
		p.Lines = append(p.Lines, v.trailLines(t.Records)...)
		p.Since = t
		if after = t.Next; after == 0 || len(p.Lines) >= 50 {
			break
		}
	}
	p.Next = after
	return v.show("customer-trail", p)
}
