package endpoint

import (
	"context"
	"errors"
	"net/http"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// reauthorizeInterval is how often the caller of a running request is authorized again.
const reauthorizeInterval = 5 * time.Second

// errAccessRevoked is the cancellation cause of a request whose caller has lost access.
var errAccessRevoked = errors.New("the token or session for this request was revoked or no longer has permission")

// checkRevoked returns a mail.Denied error if a request was canceled because its caller has lost access.
func checkRevoked(ctx context.Context) error {
	if errors.Is(context.Cause(ctx), errAccessRevoked) {
		return &mail.Error{Kind: mail.Denied, Err: errAccessRevoked}
	}
	return nil
}

// ServeUntilRevoked serves a request with next while polling isRevoked. If isRevoked returns true, it cancels the
// request and aborts the response.
func ServeUntilRevoked(next http.Handler, w http.ResponseWriter, r *http.Request, isRevoked func(context.Context) bool) {
	ctx, cancel := context.WithCancelCause(r.Context())
	done := make(chan struct{})
	timer := time.AfterFunc(reauthorizeInterval, func() { // most requests end before this starts
		defer close(done)
		for !isRevoked(ctx) {
			if host.Sleep(ctx, reauthorizeInterval) != nil {
				return
			}
		}
		cancel(errAccessRevoked)
	})
	defer func() {
		if cancel(nil); !timer.Stop() {
			<-done
		}
	}()
	out := &revocableWriter{ResponseWriter: w, ctx: ctx, isRevoked: isRevoked}
	next.ServeHTTP(out, r.WithContext(context.WithValue(ctx, revocableKey{}, out)))
	if out.aborted {
		panic(http.ErrAbortHandler) // the client must not mistake the response for a complete one
	}
}

// revocableKey is the context key for a request's *revocableWriter.
type revocableKey struct{}

// reauthorize returns a mail.Denied error if the caller has lost access since the request began. It is called when the
// request body has arrived, because a client can delay the body until after its credential was revoked.
func reauthorize(ctx context.Context) error {
	if w, ok := ctx.Value(revocableKey{}).(*revocableWriter); ok && w.isRevoked(ctx) {
		return &mail.Error{Kind: mail.Denied, Err: errAccessRevoked}
	}
	return nil
}

// revocableWriter fails the writes of a response whose caller has lost access. The first write always passes, so that
// a request that revokes its own credential still gets its result.
type revocableWriter struct {
	http.ResponseWriter
	ctx       context.Context
	isRevoked func(context.Context) bool
	started   bool
	aborted   bool // a write has failed
	exempt    bool // see exemptFromAbort
}

func (w *revocableWriter) Write(b []byte) (int, error) {
	if err := checkRevoked(w.ctx); err != nil && w.started && !w.exempt {
		w.aborted = true
		return 0, err
	}
	w.started = true
	return w.ResponseWriter.Write(b)
}

// Unwrap lets http.ResponseController reach the connection.
func (w *revocableWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// exemptFromAbort keeps a response from being aborted when access is revoked. The handler must call checkRevoked
// and report the error in the body.
func exemptFromAbort(ctx context.Context) {
	if w, ok := ctx.Value(revocableKey{}).(*revocableWriter); ok {
		w.exempt = true
	}
}
