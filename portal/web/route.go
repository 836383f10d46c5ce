package web

import (
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// RouteSavedNote returns the note for an account's route that has been saved. Its text is delivered if mail can flow there
// now. Otherwise it is saved, followed by the reason.
func (req *Request) RouteSavedNote(login mail.Login, result *wire.RouteTestResult, delivered, saved string) Note {
	if result.Verdict == wire.Bad {
		saved += " " + req.Text("settings.route-failed")
	}
	var faults []string
	for _, c := range result.Checks {
		if c.Verdict == wire.Bad || c.Verdict == wire.Warn {
			faults = append(faults, strings.TrimSuffix(c.Found+". "+c.Advice, ". ")+".")
		}
	}
	if len(faults) > 0 {
		return Note{Kind: "look", Text: saved + " " + strings.Join(faults, " ")}
	}
	if q, _ := req.API.Queue(req.Ctx, "account/"+string(login)); q.Hold != nil || q.Suspended != "" {
		return Note{Kind: "look", Text: saved + " " + req.Text("settings.route-held")}
	}
	return Note{Kind: "ok", Text: delivered}
}
