package web

import (
	"net/url"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// PutEntry adds the allowlist or blocklist entry in the posted form. It replaces an entry only if the form's field "replace"
// repeats the sender. Otherwise it returns mail.Exists, and that entry in result.Was.
func (req *Request) PutEntry(put wire.ListPut) (wire.ListResult, error) {
	put.Whom, put.List, put.Reason = req.Form("whom"), req.Form("list"), req.Form("reason")
	preview := put
	preview.Sure, preview.DryRun = true, true
	result, err := req.API.PutEntry(req.Ctx, preview)
	if err != nil {
		return result, err
	}
	old := result.Was
	if old != nil && !old.Until.IsZero() && old.Until.Before(time.Now()) {
		old = nil
	}
	if old != nil && req.Form("replace") != put.Whom {
		return result, mail.Fail(mail.Exists, old.Whom+" is already on the "+old.List+"list.")
	}
	if until, err := time.Parse(time.RFC3339, req.Form("until")); err == nil && old != nil { // see RestoreQuery
		put.Until = until
	}
	put.Sure = req.Form("sure") != ""
	result, err = req.API.PutEntry(req.Ctx, put)
	result.Was = old
	return result, err
}

// RestoreQuery returns the URL query that fills the form for a new entry with a replaced one.
func RestoreQuery(e *wire.ListEntry) string {
	q := url.Values{"replace": {e.Whom}, "whom": {e.Whom}, "list": {e.List}, "reason": {e.Reason},
		"account": {string(e.Account)}, "domain": {string(e.Domain)}}
	if e.Final {
		q.Set("final", "yes")
	}
	if !e.Until.IsZero() {
		q.Set("until", rfc3339(e.Until))
	}
	return "?" + q.Encode()
}
