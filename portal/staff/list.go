package staff

import (
	"context"
	"time"

	"bsmtpd/portal/web"
)

// urlWith is the address of this page with other values in its query: name, value, name, value. Where it
// went on after a row it begins anew.
func urlWith(v *web.Request, pairs ...string) string {
	q := v.HTTP.URL.Query()
	q.Del("after")
	for i := 0; i+1 < len(pairs); i += 2 {
		if q.Set(pairs[i], pairs[i+1]); pairs[i+1] == "" {
			q.Del(pairs[i])
		}
	}
	if len(q) == 0 {
		return v.HTTP.URL.Path
	}
	return v.HTTP.URL.Path + "?" + q.Encode()
}

const searchTime = 3 * time.Second // some filters fit one row of a million

// within searches as long as a page has time for it; part: that was too short.
func within[T any](v *web.Request, search func(*web.Request) ([]T, bool, error)) (out []T, more, part bool, err error) {
	ctx, cancel := context.WithTimeout(v.Ctx, searchTime)
	defer cancel()
	hasty := *v
	hasty.Ctx = ctx
	out, more, err = search(&hasty)
	if ctx.Err() != nil && v.Ctx.Err() == nil {
		return out, more, true, nil
	}
	return out, more, false, err
}
