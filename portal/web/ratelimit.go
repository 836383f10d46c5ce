package web

import (
	"net/http"
	"strconv"
	"time"
)

// rateLimitPage is the template data of the 429 error page.
type rateLimitPage struct {
	Frame
	Wait time.Duration
}

// showRateLimit replaces a page that the API's rate limit has rejected. The limit applies to a
// page's first API call, so a submitted form has had no effect.
func (req *Request) showRateLimit(wait time.Duration) {
	req.Writer.Header().Set("Retry-After", strconv.Itoa(int(wait/time.Second)))
	title := req.Text("rate-limit.title")
	if err := req.RenderStatus("rate-limit", http.StatusTooManyRequests, &rateLimitPage{Title: title, Wait: wait}); err != nil {
		http.Error(req.Writer, title, http.StatusTooManyRequests)
	}
}
