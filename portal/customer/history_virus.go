package customer

import (
	"net/url"
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// deleteVirus removes a message from the customer's push queue if it is still held for a virus.
func deleteVirus(req *web.Request) error {
	id := req.HTTP.PathValue("id")
	messageURL := req.Base + "/history/" + url.PathEscape(id)
	history, err := req.API.MessageHistory(req.Ctx, id)
	if err != nil {
		return err
	}
	note := web.Note{Kind: "look", Text: req.Text("timeline.virus-kept")}
	if !slices.ContainsFunc(history.Rows, func(r wire.HistoryRow) bool { return r.Account == req.Login() && r.Virus != "" }) {
		return req.RedirectWithNote(messageURL, note)
	}
	result, err := req.API.Act(req.Ctx, wire.Action{Action: "remove", IDs: []string{"account/" + string(req.Login()) + ":" + id}}, nil)
	if err != nil {
		return err
	}
	if result.Done > 0 {
		note = web.Note{Kind: "ok", Text: req.Text("quarantine.removed", "count", result.Done)}
	}
	return req.RedirectWithNote(messageURL, note)
}
