package staff

import (
	"context"
	"net/http"
	"time"

	"bsmtpd/portal/web"
)

// urlWith returns the current URL with the given query parameters replaced. pairs alternates names and values, and
// an empty value removes a parameter. The current "after" cursor is dropped, so the list restarts at the first
// page.
func urlWith(req *web.Request, pairs ...string) string {
	q := req.HTTP.URL.Query()
	q.Del("after")
	for i := 0; i+1 < len(pairs); i += 2 {
		if q.Set(pairs[i], pairs[i+1]); pairs[i+1] == "" {
			q.Del(pairs[i])
		}
	}
	if len(q) == 0 {
		return req.HTTP.URL.Path
	}
	return req.HTTP.URL.Path + "?" + q.Encode()
}

const (
	searchTimeout     = 3 * time.Second  // some filters match one record in a million
	longSearchTimeout = 50 * time.Second // below the usual timeout of a reverse proxy
)

// waitURL returns the URL that repeats the current search with longSearchTimeout, or "" if that already applies.
func waitURL(req *web.Request) string {
	if req.Query("wait") != "" {
		return ""
	}
	return urlWith(req, "wait", "1", "after", req.Query("after"))
}

// searchWithTimeout runs search for at most searchTimeout, or longer at a waitURL. On a timeout it returns the
// results so far and sets partial.
func searchWithTimeout[T any](req *web.Request, search func(*web.Request) ([]T, bool, error)) (out []T, more, partial bool, err error) {
	timeout := searchTimeout
	if req.Query("wait") != "" {
		timeout = longSearchTimeout
		http.NewResponseController(req.Writer).SetWriteDeadline(time.Now().Add(2 * timeout))
	}
	ctx, cancel := context.WithTimeout(req.Ctx, timeout)
	defer cancel()
	limited := *req
	limited.Ctx = ctx
	out, more, err = search(&limited)
	if ctx.Err() != nil && req.Ctx.Err() == nil {
		return out, more, true, nil
	}
	return out, more, false, err
}
