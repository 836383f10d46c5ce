package client

import (
	"errors"
	"net/http"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/host"
)

// maxRateLimitWait is how long one call waits for the rate limit in total.
const maxRateLimitWait = 2 * time.Minute

// doWithRetry sends a request, and repeats it while the server's rate limit rejects it. That is safe
// for every method, because the server has done nothing. Other errors, including other 429 replies,
// are not retried. It returns the rejection if the body cannot be read again, or if the wait would
// exceed the context's deadline or maxRateLimitWait.
func (c *Client) doWithRetry(req *http.Request) (*http.Response, error) {
	ctx := req.Context()
	end := time.Now().Add(maxRateLimitWait)
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(end) {
		end = deadline
	}
	replayable := req.Body == nil || req.GetBody != nil
	for {
		resp, err := c.do(req)
		var limited *wire.RateLimited
		if !errors.As(err, &limited) || c.noRetry || !replayable || limited.RetryAfter >= time.Until(end) || host.Sleep(ctx, limited.RetryAfter) != nil {
			return resp, err
		}
		req = req.Clone(ctx)
		if req.GetBody != nil {
			if req.Body, _ = req.GetBody(); req.Body == nil {
				return nil, err
			}
		}
	}
}
