package wire

import "time"

// RateLimited is the cause of an error of kind mail.Limit if the rate limit rejected the request.
// The server has done nothing, so the request can be repeated after RetryAfter.
type RateLimited struct {
	Text       string
	RetryAfter time.Duration
}

// Error returns the server's error text.
func (e *RateLimited) Error() string { return e.Text }
