package staff

import (
	"fmt"
	"strconv"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// This file has the form for a domain's delay warning and queue lifetime.

func newLifetimesForm(d wire.Domain, f web.Fields) *domainForm {
	return &domainForm{Title: "Queue lifetime for " + string(d.Name), Current: "customers", Domain: d, Fields: f}
}

func showLifetimesForm(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	return req.Render("domain-lifetimes", newLifetimesForm(d, web.NewFields("delay_after", d.DelayAfter, "max_age", d.MaxAge)))
}

// setDomainLifetimes saves a domain's delay warning and queue lifetime. It asks for confirmation if the change
// would bounce queued mail. It asks again if the confirmation comes so late that more mail would bounce.
func setDomainLifetimes(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	delayAfter, maxAge, path := req.Form("delay_after"), req.Form("max_age"), domainPath(d.Login, d.Name)
	confirmedBounces, _ := strconv.ParseInt(req.Form("returns"), 10, 64)
	countedAt, _ := time.Parse(time.RFC3339Nano, req.Form("counted"))
	patch := wire.LifetimesPatch{Returns: confirmedBounces, Counted: countedAt, DryRun: true}
	patch.DelayAfter = web.IfChanged(req, "delay_after", delayAfter)
	patch.MaxAge = web.IfChanged(req, "max_age", maxAge)
	preview, err := req.API.SetLifetimes(req.Ctx, d.Name, patch)
	if err == nil && preview.Returns > confirmedBounces {
		return renderConfirmation(req, &confirmationPage{Current: "customers", Heading: "Bounce queued mail for " + string(d.Name) + "?", Action: path + "/ages", Back: path,
			Hidden: [][2]string{{"delay_after", delayAfter}, {"max_age", maxAge}, {"returns", strconv.FormatInt(preview.Returns, 10)},
				{"counted", preview.Counted.Format(time.RFC3339Nano)}, {"shown", req.Form("shown")}},
			Effects: []string{fmt.Sprintf("Messages older than %s: %d (%s).", preview.MaxAge, preview.Returns, mail.Size(preview.ReturnsBytes)),
				"They bounce if one more delivery attempt fails, unless they are on hold or tagged as spam."},
			Undo: "You can restore the messages for a limited time, but the bounces will already have been sent.", Label: "Save and bounce", Danger: true}, nil)
	}
	if patch.DryRun, patch.Counted = false, preview.Counted; err == nil {
		preview, err = req.API.SetLifetimes(req.Ctx, d.Name, patch)
	}
	if err != nil {
		p := newLifetimesForm(d, req.PostedFields())
		return req.RenderFormError("domain-lifetimes", p, &p.Fields, err, "delay_after", "max_age")
	}
	return confirmPut(req, path, "Saved. The change also applies to mail already queued.", wire.Put{Modified: preview.Modified, NoEffect: preview.NoEffect})
}
