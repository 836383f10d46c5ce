package portal

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) mirrorPages() {
	const path = "/domains/{domain}/mirror"
	s.owner("GET "+path, func(v *visit) error { return v.showMirror(http.StatusOK, &mirrorPage{}) })
	s.owner("POST "+path, customerSetMirror)
	s.owner("POST "+path+"/off", customerMirrorOff)
	s.owner("POST "+path+"/send", customerSendMirror)
}

type mirrorPage struct {
	Frame
	Mirror  wire.Mirror
	At      string // of this page
	Changes bool   // whoever sees it may
	Choices []mirrorChoice
	Fields  Fields
}

type mirrorChoice struct {
	Value, Words string
	Chosen       bool
}

func (v *visit) mirrorDomain() mail.Domain { return mail.Domain(v.r.PathValue("domain")) }

func (v *visit) mirrorPath() string {
	return v.base + "/domains/" + string(v.mirrorDomain()) + "/mirror"
}

func (v *visit) showMirror(status int, p *mirrorPage) (err error) {
	if p.Mirror, err = v.api.Mirror(v.ctx, v.mirrorDomain()); err != nil {
		return err
	}
	p.Title, p.Current, p.At, p.Changes = v.say("mirror.title", "domain", p.Mirror.Domain), "settings", v.mirrorPath(), v.me.Role == "customer"
	for _, c := range p.Mirror.Offer.Choices {
		one := mirrorChoice{Value: fmt.Sprintf("%dh", c.KeepHours), Words: v.keptFor(c.KeepHours) + " – " + v.say("mirror.free")}
		if c.PriceCents > 0 {
			price := strings.TrimSpace(p.Mirror.Offer.Currency + " " + v.cents(c.PriceCents))
			one.Words = v.keptFor(c.KeepHours) + " – " + v.say("mirror.price", "price", price)
		}
		one.Chosen = one.Value == p.Fields.Of("keep") || p.Fields.Of("keep") == "" && c.KeepHours == p.Mirror.KeepHours
		p.Choices = append(p.Choices, one)
	}
	return v.showAs("customer-mirror", status, p)
}

func (v *visit) keptFor(hours int64) string {
	if hours%24 == 0 {
		return v.say("mirror.days", "count", hours/24)
	}
	return v.say("mirror.hours", "count", hours)
}

// cents is an amount as the language writes it.
func (v *visit) cents(n int64) string {
	f := v.s.forms(v.lang)
	_, point := f.signs()
	return fmt.Sprintf("%s%s%02d", f.number(n/100), point, n%100)
}

// mirrorAgain shows the page with what is wrong in a field. No password is given back.
func (v *visit) mirrorAgain(field, sentence string) error {
	f := v.given()
	f.Values.Del("password")
	f.At, f.Wrong = field, v.say(sentence)
	return v.showMirror(http.StatusUnprocessableEntity, &mirrorPage{Fields: f})
}

// about reports an error of the API about a field.
func about(err error, field string) bool {
	return mail.KindOf(err) == mail.Invalid && strings.Contains(err.Error(), field+": ")
}

func customerSetMirror(v *visit) error {
	set := wire.SetMirror{Keep: v.form("keep"), Password: v.form("password"), Destroy: v.form("destroy") != ""}
	if v.r.PostForm.Has("password") && set.Password == "" {
		return v.mirrorAgain("new", "mirror.short")
	}
	_, err := v.api.SetMirror(v.ctx, v.mirrorDomain(), set)
	switch {
	case about(err, "password"):
		return v.mirrorAgain("new", "mirror.short")
	case mail.KindOf(err) == mail.Conflict && strings.Contains(err.Error(), "--destroy"):
		return v.mirrorAgain("new", "mirror.tick")
	case err != nil:
		return err
	case set.Password != "":
		return v.did(v.mirrorPath(), Note{Kind: "ok", Text: v.say("mirror.begun")})
	}
	return v.did(v.mirrorPath(), Note{Kind: "ok", Text: v.say("mirror.kept")})
}

func customerMirrorOff(v *visit) error {
	if v.form("destroy") == "" {
		return v.mirrorAgain("off", "mirror.tick")
	}
	if _, err := v.api.RemoveMirror(v.ctx, v.mirrorDomain(), true); err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	return v.did(v.mirrorPath(), Note{Kind: "ok", Text: v.say("mirror.ended")})
}

// minute reads a field for a day and a time, which a browser without one leaves to be typed. Empty: the zero time.
func (v *visit) minute(field string) (t time.Time, err error) {
	if text := v.form(field); text != "" {
		return time.ParseInLocation("2006-01-02 15:04", strings.Replace(text, "T", " ", 1), v.s.zone)
	}
	return t, nil
}

// mirrorSendPage says how much a period has, and asks for the password.
type mirrorSendPage struct {
	Frame
	Domain mail.Domain
	At     string // of the mirror's page
	Count  wire.MirrorCount
	Left   int64
	Fields Fields
}

func leftOut(c wire.MirrorCount) int64 { return c.Waiting + c.SentBefore + c.Removed }

// customerSendMirror counts, and sends when the form has the password.
func customerSendMirror(v *visit) error {
	ask := wire.SendMirror{Again: v.form("again") != "", DryRun: true}
	var first, second error
	ask.Since, first = v.minute("since")
	if ask.Until, second = v.minute("until"); first != nil || second != nil {
		return v.mirrorAgain("period", "mirror.no-period")
	}
	if !ask.Until.IsZero() { // all of that minute
		ask.Until = ask.Until.Add(time.Minute - time.Microsecond)
	}
	count, err := v.api.SendMirror(v.ctx, v.mirrorDomain(), ask)
	switch {
	case about(err, "since"):
		return v.mirrorAgain("period", "mirror.no-period")
	case err != nil:
		return err
	case count.Send == 0:
		return v.didSend(count)
	}
	p := &mirrorSendPage{Frame: Frame{Title: v.say("mirror.send"), Current: "settings"}, Domain: v.mirrorDomain(), At: v.mirrorPath(), Count: count, Left: leftOut(count), Fields: v.given()}
	if ask.Password, ask.DryRun = v.form("password"), false; ask.Password == "" {
		return v.show("customer-mirror-send", p)
	}
	switch count, err = v.api.SendMirror(v.ctx, v.mirrorDomain(), ask); {
	case about(err, "password"):
		p.Fields.Wrong = v.say("mirror.wrong")
	case mail.KindOf(err) == mail.Limit:
		p.Fields.Wrong = v.say("mirror.locked")
	case err != nil:
		return err
	default:
		return v.didSend(count)
	}
	return v.showAs("customer-mirror-send", http.StatusUnprocessableEntity, p)
}

func (v *visit) didSend(count wire.MirrorCount) error {
	n := Note{Kind: "ok", Text: v.say("mirror.sending", "count", count.Send)}
	if count.Send == 0 {
		n = Note{Kind: "look", Text: v.say("mirror.nothing")}
	}
	if left := leftOut(count); left > 0 {
		n.Text += " " + v.say("mirror.left", "count", left)
	}
	return v.did(v.mirrorPath(), n)
}
