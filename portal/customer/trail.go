package customer

import (
	"encoding/json"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// trailLine is a record of the audit as a customer reads it.
type trailLine struct {
	wire.AuditRecord
	What    string
	Who     string
	Details []string
	Message string // ID of the one that it is about, which has a page
}

func trailLines(v *web.Request, all []wire.AuditRecord) (out []trailLine) {
	for _, r := range all {
		l := trailLine{AuditRecord: r, What: r.Action, Who: v.Text("trail.us")}
		if name := trailName(r.Action); v.HasText(name) {
			l.What = v.Text(name)
		}
		if who, ok := himself(v, r.By); ok {
			l.Who = who
		} else if kind, who, _ := strings.Cut(r.By, "/"); kind == "reader" || kind == "person" || kind == "oidc" {
			l.Who = who
		}
		_, at, _ := strings.Cut(r.Object, "/")
		at, id, _ := strings.Cut(at, " ")
		if _, err := mail.ParseID(id); err == nil {
			l.Message = id
		} else if at != string(v.Login()) {
			l.Details = append(l.Details, strings.TrimSpace(at+" "+id))
		}
		l.Details = append(l.Details, changes(v, &r)...)
		if r.Reason != "" {
			l.Details = append(l.Details, reasonText(v, r.By, r.Reason))
		}
		out = append(out, l)
	}
	return out
}

// trailName is the name of the sentence for an action.
func trailName(action string) string { return "trail." + strings.ReplaceAll(action, " ", "-") }

// himself says who the customer is to whoever reads his pages: himself, or, to his partner and to us, somebody with a name.
func himself(v *web.Request, by string) (string, bool) {
	switch {
	case by == "" || by != v.Me.Name && by != "account/"+string(v.Login()):
		return "", false
	case by == v.Me.Name || v.Me.Role == "customer":
		return v.Text("trail.you"), true
	}
	return string(v.Login()), true
}

// changes are what was changed, in words that stand on his pages.
func changes(v *web.Request, r *wire.AuditRecord) (out []string) {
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
			if name := "filter." + key; before[key] != after[key] && v.HasText(name) {
				text := v.Text(name)
				if value := name + "=" + after[key]; v.HasText(value) {
					text += ": " + v.Text(value)
				}
				out = append(out, text)
				after[key] = before[key] // told
			}
		}
	case "account set", "domain set", "domain ages":
		fields, _ := r.Changes()
		for _, f := range fields {
			if name := "trail.field-" + f.Name; v.HasText(name) {
				out = append(out, v.Text(name)+": "+valueOf(v, f.Old)+" → "+valueOf(v, f.New))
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

func valueOf(v *web.Request, value string) string {
	if value == "" {
		return "–"
	}
	if name := "trail.value-" + value; v.HasText(name) {
		return v.Text(name)
	}
	return value
}

type customerTrailPage struct {
	web.Frame
	Lines []trailLine
	Next  uint64
	Since wire.Trail
}

// maxLooks bounds how far back one page goes when there is little to show.
const maxLooks = 5

func customerTrail(v *web.Request) error {
	p := &customerTrailPage{Frame: web.Frame{Title: v.Text("trail.title"), Current: "settings"}}
	after := uint64(web.Int64Of(v.Query("after")))
	for range maxLooks {
		t, err := v.API.Trail(v.Ctx, v.Login(), after, 50)
		if err != nil {
			return err
		}
		p.Lines = append(p.Lines, trailLines(v, t.Records)...)
		p.Since = t
		if after = t.Next; after == 0 || len(p.Lines) >= 50 {
			break
		}
	}
	p.Next = after
	return v.Render("customer-trail", p)
}
