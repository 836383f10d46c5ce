package customer

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func mirrorPages(s *web.Site) {
	const path = "/domains/{domain}/mirror"
	s.HandleOwner("GET "+path, func(v *web.Request) error { return showMirror(v, http.StatusOK, &mirrorPage{}) })
	s.HandleOwner("POST "+path, customerSetMirror)
	s.HandleOwner("POST "+path+"/off", customerMirrorOff)
	s.HandleOwner("POST "+path+"/send", customerSendMirror)
}

type mirrorPage struct {
	web.Frame
	Mirror  wire.Mirror
	At      string // of this page
	Changes bool   // whoever sees it may
	Choices []mirrorChoice
	Fields  web.Fields
}

type mirrorChoice struct {
	Value, Words string
	Chosen       bool
}

func mirrorDomain(v *web.Request) mail.Domain { return mail.Domain(v.HTTP.PathValue("domain")) }

func mirrorPath(v *web.Request) string {
	return v.Base + "/domains/" + string(mirrorDomain(v)) + "/mirror"
}

func showMirror(v *web.Request, status int, p *mirrorPage) (err error) {
	if p.Mirror, err = v.API.Mirror(v.Ctx, mirrorDomain(v)); err != nil {
		return err
	}
	p.Title, p.Current, p.At, p.Changes = v.Text("mirror.title", "domain", p.Mirror.Domain), "settings", mirrorPath(v), v.Me.Role == "customer"
	for _, c := range p.Mirror.Offer.Choices {
		one := mirrorChoice{Value: fmt.Sprintf("%dh", c.KeepHours), Words: keptFor(v, c.KeepHours) + " – " + v.Text("mirror.free")}
		if c.PriceCents > 0 {
			price := strings.TrimSpace(p.Mirror.Offer.Currency + " " + cents(v, c.PriceCents))
			one.Words = keptFor(v, c.KeepHours) + " – " + v.Text("mirror.price", "price", price)
		}
		one.Chosen = one.Value == p.Fields.Of("keep") || p.Fields.Of("keep") == "" && c.KeepHours == p.Mirror.KeepHours
		p.Choices = append(p.Choices, one)
	}
	return v.RenderStatus("customer-mirror", status, p)
}

func keptFor(v *web.Request, hours int64) string {
	if hours%24 == 0 {
		return v.Text("mirror.days", "count", hours/24)
	}
	return v.Text("mirror.hours", "count", hours)
}

// cents is an amount as the language writes it.
func cents(v *web.Request, n int64) string {
	f := v.Site.Formatter(v.Lang)
	_, point := f.Separators()
	return fmt.Sprintf("%s%s%02d", f.Number(n/100), point, n%100)
}

// mirrorAgain shows the page with what is wrong in a field. No password is given back.
func mirrorAgain(v *web.Request, field, sentence string) error {
	f := v.PostedFields()
	f.Values.Del("password")
	f.At, f.Wrong = field, v.Text(sentence)
	return showMirror(v, http.StatusUnprocessableEntity, &mirrorPage{Fields: f})
}

func customerSetMirror(v *web.Request) error {
	set := wire.SetMirror{Keep: v.Form("keep"), Password: v.Form("password"), Destroy: v.Form("destroy") != ""}
	if v.HTTP.PostForm.Has("password") && set.Password == "" {
		return mirrorAgain(v, "new", "mirror.short")
	}
	_, err := v.API.SetMirror(v.Ctx, mirrorDomain(v), set)
	switch {
	case web.IsFieldError(err, "password"):
		return mirrorAgain(v, "new", "mirror.short")
	case mail.KindOf(err) == mail.Conflict && strings.Contains(err.Error(), "--destroy"):
		return mirrorAgain(v, "new", "mirror.tick")
	case err != nil:
		return err
	case set.Password != "":
		return v.RedirectWithNote(mirrorPath(v), web.Note{Kind: "ok", Text: v.Text("mirror.begun")})
	}
	return v.RedirectWithNote(mirrorPath(v), web.Note{Kind: "ok", Text: v.Text("mirror.kept")})
}

func customerMirrorOff(v *web.Request) error {
	if v.Form("destroy") == "" {
		return mirrorAgain(v, "off", "mirror.tick")
	}
	if _, err := v.API.RemoveMirror(v.Ctx, mirrorDomain(v), true); err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	return v.RedirectWithNote(mirrorPath(v), web.Note{Kind: "ok", Text: v.Text("mirror.ended")})
}

// minute reads a field for a day and a time, which a browser without one leaves to be typed. Empty: the zero time.
func minute(v *web.Request, field string) (t time.Time, err error) {
	if text := v.Form(field); text != "" {
		return time.ParseInLocation("2006-01-02 15:04", strings.Replace(text, "T", " ", 1), v.Site.Zone)
	}
	return t, nil
}

// mirrorSendPage says how much a period has, and asks for the password.
type mirrorSendPage struct {
	web.Frame
	Domain mail.Domain
	At     string // of the mirror's page
	Count  wire.MirrorCount
	Left   int64
	Fields web.Fields
}

func leftOut(c wire.MirrorCount) int64 { return c.Waiting + c.SentBefore + c.Removed }

// customerSendMirror counts, and sends when the form has the password.
func customerSendMirror(v *web.Request) error {
	ask := wire.SendMirror{Again: v.Form("again") != "", DryRun: true}
	var first, second error
	ask.Since, first = minute(v, "since")
	if ask.Until, second = minute(v, "until"); first != nil || second != nil {
		return mirrorAgain(v, "period", "mirror.no-period")
	}
	if !ask.Until.IsZero() { // all of that minute
		ask.Until = ask.Until.Add(time.Minute - time.Microsecond)
	}
	count, err := v.API.SendMirror(v.Ctx, mirrorDomain(v), ask)
	switch {
	case web.IsFieldError(err, "since"):
		return mirrorAgain(v, "period", "mirror.no-period")
	case err != nil:
		return err
	case count.Send == 0:
		return didSend(v, count)
	}
	p := &mirrorSendPage{Frame: web.Frame{Title: v.Text("mirror.send"), Current: "settings"}, Domain: mirrorDomain(v), At: mirrorPath(v), Count: count, Left: leftOut(count), Fields: v.PostedFields()}
	if ask.Password, ask.DryRun = v.Form("password"), false; ask.Password == "" {
		return v.Render("customer-mirror-send", p)
	}
	switch count, err = v.API.SendMirror(v.Ctx, mirrorDomain(v), ask); {
	case web.IsFieldError(err, "password"):
		p.Fields.Wrong = v.Text("mirror.wrong")
	case mail.KindOf(err) == mail.Limit:
		p.Fields.Wrong = v.Text("mirror.locked")
	case err != nil:
		return err
	default:
		return didSend(v, count)
	}
	return v.RenderStatus("customer-mirror-send", http.StatusUnprocessableEntity, p)
}

func didSend(v *web.Request, count wire.MirrorCount) error {
	n := web.Note{Kind: "ok", Text: v.Text("mirror.sending", "count", count.Send)}
	if count.Send == 0 {
		n = web.Note{Kind: "look", Text: v.Text("mirror.nothing")}
	}
	if left := leftOut(count); left > 0 {
		n.Text += " " + v.Text("mirror.left", "count", left)
	}
	return v.RedirectWithNote(mirrorPath(v), n)
}
