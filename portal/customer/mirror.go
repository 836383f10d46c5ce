package customer

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func registerMirror(s *web.Site) {
	const path = "/domains/{domain}/mirror"
	s.HandleOwner("GET "+path, func(req *web.Request) error { return renderMirror(req, http.StatusOK, &mirrorPage{}) })
	s.HandleOwner("POST "+path, updateMirror)
	s.HandleOwner("POST "+path+"/off", disableMirror)
	s.HandleOwner("POST "+path+"/send", resendMirror)
	s.HandleOwner("GET /history/{id}/again/{domain}", deliverAgain)
	s.HandleOwner("POST /history/{id}/again/{domain}", deliverAgain)
}

// mirrorPage is the template data for a domain's mirror.
type mirrorPage struct {
	web.Frame
	Mirror  wire.Mirror
	PageURL string
	Choices []mirrorChoice
	Fields  web.Fields
}

// mirrorChoice is an option in the list of retention periods.
type mirrorChoice struct {
	Value, Label string
	Selected     bool
}

func mirrorDomain(req *web.Request) mail.Domain { return mail.Domain(req.HTTP.PathValue("domain")) }

func mirrorPath(req *web.Request) string {
	return req.Base + "/domains/" + string(mirrorDomain(req)) + "/mirror"
}

func renderMirror(req *web.Request, status int, p *mirrorPage) (err error) {
	if p.Mirror, err = req.API.Mirror(req.Ctx, mirrorDomain(req)); err != nil {
		return err
	}
	p.Title, p.Current, p.PageURL = req.Text("mirror.title", "domain", p.Mirror.Domain), "settings", mirrorPath(req)
	for _, c := range p.Mirror.Offer.Choices {
		choice := mirrorChoice{Value: fmt.Sprintf("%dh", c.KeepHours), Label: formatRetention(req, c.KeepHours) + " – " + req.Text("mirror.free")}
		if c.PriceCents > 0 {
			price := strings.TrimSpace(p.Mirror.Offer.Currency + " " + formatCents(req, c.PriceCents))
			choice.Label = formatRetention(req, c.KeepHours) + " – " + req.Text("mirror.price", "price", price)
		}
		choice.Selected = choice.Value == p.Fields.Value("keep") || p.Fields.Value("keep") == "" && c.KeepHours == p.Mirror.KeepHours
		p.Choices = append(p.Choices, choice)
	}
	return req.RenderStatus("customer-mirror", status, p)
}

func formatRetention(req *web.Request, hours int64) string {
	if hours%24 == 0 {
		return req.Text("mirror.days", "count", hours/24)
	}
	return req.Text("mirror.hours", "count", hours)
}

// formatCents formats an amount in cents with the separators of the user's language.
func formatCents(req *web.Request, n int64) string {
	f := req.Site.Formatter(req.Lang)
	_, point := f.Separators()
	return fmt.Sprintf("%s%s%02d", f.Number(n/100), point, n%100)
}

// renderMirrorError renders the mirror page with an error for one field. The submitted password is not echoed.
func renderMirrorError(req *web.Request, field, errorKey string) error {
	f := req.PostedFields()
	f.Values.Del("password")
	f.ErrorField, f.Error = field, req.Text(errorKey)
	return renderMirror(req, http.StatusUnprocessableEntity, &mirrorPage{Fields: f})
}

func updateMirror(req *web.Request) error {
	set := wire.SetMirror{Keep: req.Form("keep"), Password: req.Form("password"), Destroy: req.Form("destroy") != ""}
	if req.HTTP.PostForm.Has("password") && set.Password == "" {
		return renderMirrorError(req, "new", "mirror.short")
	}
	_, err := req.API.SetMirror(req.Ctx, mirrorDomain(req), set)
	switch {
	case web.IsFieldError(err, "password"):
		return renderMirrorError(req, "new", "mirror.short")
	case mail.CodeOf(err) == mail.CodeConfirmationRequired:
		return renderMirrorError(req, "new", web.CodeKeys[mail.CodeConfirmationRequired])
	case err != nil:
		return err
	case set.Password != "":
		return req.Confirm(mirrorPath(req), req.Text("mirror.enabled"))
	}
	return req.Confirm(mirrorPath(req), req.Text("mirror.retention-saved"))
}

func disableMirror(req *web.Request) error {
	if req.Form("destroy") == "" {
		return renderMirrorError(req, "off", "mirror.confirm-required")
	}
	_, err := req.API.RemoveMirror(req.Ctx, mirrorDomain(req), true)
	return req.ConfirmRemoval(mirrorPath(req), req.Text("mirror.disabled"), err)
}

// parseDateTimeField parses a datetime-local form field. It also accepts a space instead of the "T", for browsers
// in which users type the value. An empty field yields the zero time.
func parseDateTimeField(req *web.Request, field string) (t time.Time, err error) {
	if text := req.Form(field); text != "" {
		return time.ParseInLocation("2006-01-02 15:04", strings.Replace(text, "T", " ", 1), req.Site.Zone)
	}
	return t, nil
}

// mirrorResendPage is the template data for confirming a resend. It shows the number of messages and prompts for
// the mirror password.
type mirrorResendPage struct {
	web.Frame
	Domain    mail.Domain
	MirrorURL string
	Count     wire.MirrorCount
	Skipped   int64
	Fields    web.Fields
}

func skippedCount(c wire.MirrorCount) int64 { return c.Waiting + c.SentBefore + c.Removed }

// resendMirror counts the mirrored messages in a period, and resends them if the form includes the password.
func resendMirror(req *web.Request) error {
	resend := wire.SendMirror{Again: req.Form("again") != "", DryRun: true}
	var sinceErr, untilErr error
	resend.Since, sinceErr = parseDateTimeField(req, "since")
	if resend.Until, untilErr = parseDateTimeField(req, "until"); sinceErr != nil || untilErr != nil {
		return renderMirrorError(req, "period", "mirror.no-period")
	}
	if !resend.Until.IsZero() { // include the whole last minute
		resend.Until = resend.Until.Add(time.Minute - time.Microsecond)
	}
	count, err := req.API.SendMirror(req.Ctx, mirrorDomain(req), resend)
	switch {
	case web.IsFieldError(err, "since"):
		return renderMirrorError(req, "period", "mirror.no-period")
	case err != nil:
		return err
	case count.Send == 0:
		return redirectAfterResend(req, count)
	}
	p := &mirrorResendPage{Title: req.Text("mirror.send"), Current: "settings", Domain: mirrorDomain(req), MirrorURL: mirrorPath(req), Count: count, Skipped: skippedCount(count), Fields: req.PostedFields()}
	if resend.Password, resend.DryRun = req.Form("password"), false; resend.Password == "" {
		return req.Render("customer-mirror-send", p)
	}
	switch count, err = req.API.SendMirror(req.Ctx, mirrorDomain(req), resend); {
	case web.IsFieldError(err, "password"):
		p.Fields.Error = req.Text("mirror.wrong")
	case mail.KindOf(err) == mail.Limit:
		p.Fields.Error = req.Text("mirror.locked")
	case err != nil:
		return err
	default:
		return redirectAfterResend(req, count)
	}
	return req.RenderStatus("customer-mirror-send", http.StatusUnprocessableEntity, p)
}

func redirectAfterResend(req *web.Request, count wire.MirrorCount) error {
	n := web.Note{Kind: "ok", Text: req.Text("mirror.sending", "count", count.Send)}
	if count.Send == 0 {
		n = web.Note{Kind: "look", Text: req.Text("mirror.nothing")}
	}
	if skipped := skippedCount(count); skipped > 0 {
		n.Text += " " + req.Text("mirror.skipped", "count", skipped)
	}
	return req.RedirectWithNote(mirrorPath(req), n)
}

// deliverAgainPage is the template data of the page that prompts for the mirror password to resend one message.
type deliverAgainPage struct {
	web.Frame
	Domain     mail.Domain
	MessageURL string
	Error      string
}

// deliverAgain resends one message of the history from its mirror copy, if the form includes the password.
func deliverAgain(req *web.Request) error {
	id := req.HTTP.PathValue("id")
	p := &deliverAgainPage{Title: req.Text("timeline.resend"), Current: "history", Domain: mirrorDomain(req), MessageURL: req.Base + "/history/" + url.PathEscape(id)}
	resend := wire.SendMirror{ID: id, DryRun: req.HTTP.Method != http.MethodPost}
	if !resend.DryRun {
		resend.Password = req.Form("password")
	}
	switch count, err := req.API.SendMirror(req.Ctx, p.Domain, resend); {
	case web.IsFieldError(err, "password"):
		p.Error = req.Text("mirror.wrong")
	case mail.KindOf(err) == mail.Limit:
		p.Error = req.Text("mirror.locked")
	case mail.KindOf(err) == mail.Exists:
		p.Error = req.Text("timeline.resend-busy")
	case err != nil:
		return err
	case count.Send == 0:
		return req.Caution(p.MessageURL, req.Text("timeline.resend-queued"))
	case resend.DryRun:
		return req.Render("customer-history-resend", p)
	default:
		return req.Confirm(p.MessageURL, req.Text("mirror.sending", "count", count.Send))
	}
	return req.RenderStatus("customer-history-resend", http.StatusUnprocessableEntity, p)
}
