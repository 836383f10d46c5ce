package staff

import (
	"fmt"
	"strconv"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// How long a domain's mail waits.

func newDomainAges(d wire.Domain, f web.Fields) *domainKindForm {
	return &domainKindForm{Frame: web.Frame{Title: "Queue lifetime for " + string(d.Name), Current: "customers"}, Domain: d, Fields: f}
}

func domainAgesPage(v *web.Request) error {
	d, err := loadDomain(v)
	if err != nil {
		return err
	}
	return v.Render("domain-ages", newDomainAges(d, web.NewFields("delay_after", d.DelayAfter, "max_age", d.MaxAge)))
}

// setDomainAges asks first where mail goes back, and again if the answer comes very late.
func setDomainAges(v *web.Request) error {
	d, err := loadDomain(v)
	if err != nil {
		return err
	}
	delayAfter, maxAge, at := v.Form("delay_after"), v.Form("max_age"), domainPath(d.Login, d.Name)
	agreed, _ := strconv.ParseInt(v.Form("returns"), 10, 64)
	counted, _ := time.Parse(time.RFC3339Nano, v.Form("counted"))
	patch := wire.AgesPatch{DelayAfter: &delayAfter, MaxAge: &maxAge, Returns: agreed, Counted: counted, DryRun: true}
	would, err := v.API.SetAges(v.Ctx, d.Name, patch)
	if err == nil && would.Returns > agreed {
		return askConfirmation(v, &surePage{Frame: web.Frame{Current: "customers"}, Head: "Bounce queued mail for " + string(d.Name) + "?", To: at + "/ages", Back: at,
			Hidden: [][2]string{{"delay_after", delayAfter}, {"max_age", maxAge}, {"returns", strconv.FormatInt(would.Returns, 10)},
				{"counted", would.Counted.Format(time.RFC3339Nano)}},
			What: []string{fmt.Sprintf("Messages older than %s: %d (%s).", would.MaxAge, would.Returns, mail.Size(would.ReturnsBytes)),
				"They bounce if one more delivery attempt fails, unless they are on hold or tagged as spam."},
			Undo: "You can restore the messages for a limited time, but the bounces will already have been sent.", Word: "Save and bounce", Danger: true}, nil)
	}
	if patch.DryRun, patch.Counted = false, would.Counted; err == nil {
		_, err = v.API.SetAges(v.Ctx, d.Name, patch)
	}
	if err != nil {
		p := newDomainAges(d, v.PostedFields())
		return v.RenderFormError("domain-ages", p, &p.Fields, err, "delay_after", "delay_after", "max_age", "max_age")
	}
	return v.RedirectWithNote(at, web.Note{Kind: "ok", Text: "Saved. The change also applies to mail already queued."})
}
