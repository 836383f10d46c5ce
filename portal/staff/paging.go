package staff

import (
	"context"
	"time"

	"bsmtpd/portal/web"
)

// urlWith is the address of this page with other values in its query: name, value, name, value. Where it
// went on after a row it begins anew.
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

const searchTimeout = 3 * time.Second // some filters fit one row of a million

// searchWithTimeout searches as long as a page has time for it; part: that was too short.
func searchWithTimeout[T any](req *web.Request, search func(*web.Request) ([]T, bool, error)) (out []T, more, partial bool, err error) {
	ctx, cancel := context.WithTimeout(req.Ctx, searchTimeout)
	defer cancel()
	limited := *req
	limited.Ctx = ctx
	out, more, err = search(&limited)
	if ctx.Err() != nil && req.Ctx.Err() == nil {
		return out, more, true, nil
	}
	return out, more, false, err
}
