package customer

import (
	"slices"
	"strconv"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// outageDelays are the times that the settings page offers for the outage notice.
var outageDelays = []string{"15m", "30m", "1h", "2h", "4h", "8h", "24h", "3d"}

// outageChoice is an option of the outage notice's menu.
type outageChoice struct {
	Value, Label string
}

// outageChoices returns the menu for an account. It includes the current time, which may have been set in another way.
func outageChoices(req *web.Request, current, providerDefault string) []outageChoice {
	values := append([]string{"default", "off"}, outageDelays...)
	if !slices.Contains(values, current) {
		values = append(values, current)
	}
	var choices []outageChoice
	for _, value := range values {
		label := outageLabel(req, value)
		if value == "default" {
			label = req.Text("outage.default", "choice", outageLabel(req, providerDefault))
		}
		choices = append(choices, outageChoice{value, label})
	}
	return choices
}

// outageLabel describes a time in its largest whole unit. Any other value means off.
func outageLabel(req *web.Request, value string) string {
	delay, err := mail.ParseDuration(value)
	if err != nil {
		return req.Text("outage.off")
	}
	name, unit := "outage.minute", time.Minute
	switch day := 24 * time.Hour; {
	case delay%day == 0:
		name, unit = "outage.day", day
	case delay%time.Hour == 0:
		name, unit = "outage.hour", time.Hour
	}
	count := int(delay / unit)
	if count > 1 {
		name += "s"
	}
	return req.Text(name, "count", strconv.Itoa(count))
}

// outageWarning says why an account's outage notice would not arrive. It returns "" if it would.
func outageWarning(req *web.Request, info *wire.AccountInfo) string {
	if name := "outage.problem-" + info.Outage.Problem; req.HasText(name) {
		return req.Text(name)
	}
	return info.Outage.Warning // a newer node may know more problems
}

// redirectAfterSaving returns to the settings, with a warning if the outage notice would not arrive.
func redirectAfterSaving(req *web.Request) error {
	note := web.Note{Kind: "ok", Text: req.Text("settings.saved")}
	info, err := req.API.Account(req.Ctx, req.Login())
	if err != nil {
		return err
	}
	if warning := outageWarning(req, &info); warning != "" {
		note = web.Note{Kind: "look", Text: note.Text + " " + warning}
	}
	return req.RedirectWithNote(req.Base+"/settings", note)
}
