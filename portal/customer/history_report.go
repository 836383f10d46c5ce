package customer

import (
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// reportMessage reports a message in the history as spam or not spam, or withdraws the report.
func reportMessage(req *web.Request) error {
	id := req.HTTP.PathValue("id")
	messageURL := req.Base + "/history/" + url.PathEscape(id)
	result, err := req.API.ReportHistory(req.Ctx, id, wire.SpamReport{As: req.Form("as"), Account: req.Login()})
	switch code := mail.CodeOf(err); {
	case code == mail.CodeNotReportable, code == mail.CodeNoSpamVerdict, code == mail.CodeVotesOff:
		return req.RedirectWithNote(messageURL, web.Note{Kind: "wrong", Text: req.CodeText(code)})
	case code == mail.CodeNoSuchReport: // the button was pressed twice
		result.As = wire.NoReport
	case err != nil:
		return err
	}
	return req.Confirm(messageURL, req.Text("report.done-"+result.As))
}
