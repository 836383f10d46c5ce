package staff

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// retrySelection retries the queues of the selected mail. It needs no confirmation, because a retry is harmless.
func retrySelection(req *web.Request) error {
	if err := req.HTTP.ParseForm(); err != nil {
		return mail.Fail(mail.Invalid, "invalid form data: "+err.Error())
	}
	form := req.HTTP.PostForm
	form.Set("do", "release") // parseSelection requires an action; any action on queued mail will do
	s, err := parseSelection(req, form)
	if errors.Is(err, errNoSelection) {
		return redirectNoSelection(req)
	}
	if err != nil {
		return err
	}
	var warnings []string
	names := map[string]bool{}
	for _, q := range s.Queues {
		names[q] = true
	}
	for _, ref := range s.IDs {
		m, err := req.API.Message(req.Ctx, bareID(ref))
		if err != nil && mail.KindOf(err) != mail.NotFound {
			return err
		}
		for _, row := range m.Rows {
			switch {
			case row.Hold != nil:
				warnings = append(warnings, "message "+row.QueueID+" is on hold, so release it first")
			case !wire.InTrash(row.QueueName):
				names[row.Queue] = true
			}
		}
	}
	if s.All && s.Filter.By == "message" {
		if s.Filter.Queue == "" {
			return mail.Fail(mail.Invalid, "retries apply to whole queues: select individual messages or customer queues")
		}
		names[s.Filter.Queue] = true
	}
	maps.DeleteFunc(names, func(q string, _ bool) bool {
		return strings.HasPrefix(q, "mailbox/") || strings.HasPrefix(q, "quarantine/")
	})
	return retryQueues(req, req.Referrer("/queues"), slices.Sorted(maps.Keys(names)), warnings)
}

func retryAccount(req *web.Request) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	return retryQueues(req, customerPath(login), []string{"account/" + string(login)}, nil)
}

// retryQueues retries queues and redirects to path. The note has the result and the given warnings.
func retryQueues(req *web.Request, path string, queues, warnings []string) (err error) {
	var result wire.Progress
	if len(queues) > 0 {
		if result, err = req.API.RetryQueues(req.Ctx, wire.QueueRetry{Queues: queues}, nil); err != nil {
			return err
		}
	}
	n := web.Note{Kind: "look", Text: "Nothing was retried."}
	switch {
	case result.Done > 0:
		n = web.Note{Kind: "ok", Text: "Retry started for " + plural(result.Done, "queue") + ". Refresh in a moment to see the result."}
	case result.Failed == 0 && len(warnings) == 0:
		n.Text += " No selected mail is awaiting delivery."
	}
	if result.Failed > 0 {
		n.Kind = "look"
		n.Text += " All mail in " + plural(result.Failed, "queue") + " is on hold or suspended."
	}
	return req.RedirectWithNote(path, withWarnings(n, append(warnings, result.Warnings...)))
}
