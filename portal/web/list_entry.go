package web

import (
	"net/url"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// PutEntry adds the allowlist or blocklist entry in the posted form. It replaces an entry only if the form's field "replace"
// repeats the sender. Otherwise it returns mail.Exists, and that entry in result.Was.
func (req *Request) PutEntry(put wire.ListPut) (result wire.ListResult, err error) {
	put.Whom, put.List, put.Reason = req.Form("whom"), req.Form("list"), req.Form("reason")
	put.Sure = req.Form("sure") != ""
	if until, err := time.Parse(time.RFC3339, req.Form("until")); err == nil { // see RestoreQuery
		put.Until = until
	}
	put.DryRun = req.Form("replace") != put.Whom
	result, err = req.API.PutEntry(req.Ctx, put)
	if err != nil || !put.DryRun {
		return result, err
	}
	if old := result.Was; old != nil && (old.Until.IsZero() || old.Until.After(time.Now())) {
		return result, mail.Fail(mail.Exists, old.Whom+" is already on the "+old.List+"list.")
	}
	put.DryRun = false
	result, err = req.API.PutEntry(req.Ctx, put)
	result.Was = nil // it had expired
	return result, err
}

// RestoreQuery returns the URL query that fills the form for a new entry with a replaced one.
func RestoreQuery(e *wire.ListEntry) string {
	q := url.Values{"replace": {e.Whom}, "whom": {e.Whom}, "list": {e.List}, "reason": {e.Reason}, "sure": {"yes"},
		"account": {string(e.Account)}, "domain": {string(e.Domain)}}
	if e.Final {
		q.Set("final", "yes")
	}
	if !e.Until.IsZero() {
		q.Set("until", rfc3339(e.Until))
	}
	return "?" + q.Encode()
}
