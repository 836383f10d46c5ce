package endpoint

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Replica reports how current this node's copy of the replicated state is. The cluster may have committed changes
// that the node has not applied yet.
type Replica interface {
	// CatchUp blocks until every change committed before the call is readable on this node. If that is not
	// possible, it returns a *mail.Error with the reason.
	CatchUp(context.Context) error
	// AsOf returns how current the node's state is, without blocking.
	AsOf() wire.AsOf
}

// Timeouts for catching up with the cluster before a request is served.
const (
	CatchUpTimeout    = 3 * time.Second // for UpToDate; long enough for several elections
	BestEffortTimeout = time.Second     // for BestEffort
)

// Freshness is how current the local state must be before an endpoint reads it. It also applies to endpoints that
// write, because they read the state first.
type Freshness int

const (
	UpToDate   Freshness = iota // wait for all changes committed before the request, or fail
	BestEffort                  // wait briefly, then use the local state anyway; see LagError
	AllowStale                  // do not wait: the endpoint reads no state, or tolerates stale data
)

const FreshnessMeta = "fresh"

// WithFreshness sets an endpoint's freshness requirement. The default is UpToDate.
func (g Group) WithFreshness(f Freshness) Group {
	return g.set(FreshnessMeta, f)
}

type (
	StaleKey struct{} // context key for a bool: the client accepts stale data
	LagKey   struct{} // context key for an error: why a BestEffort request may read stale data
)

// LagError returns why a BestEffort request may be reading stale data, or nil if the node has caught up.
func LagError(ctx context.Context) error {
	err, _ := ctx.Value(LagKey{}).(error)
	return err
}

// ExtractStaleParam is middleware that moves the wire.StaleParam query parameter into the context under StaleKey,
// so that the read endpoints do not each have to declare it.
func ExtractStaleParam(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		if !q.Has(wire.StaleParam) {
			next.ServeHTTP(w, r)
			return
		}
		stale, err := strconv.ParseBool(q.Get(wire.StaleParam))
		switch {
		case err != nil:
			WriteProblem(w, Invalid(fmt.Errorf("%s=%q: use true or false", wire.StaleParam, q.Get(wire.StaleParam))))
			return
		case stale && r.Method != http.MethodGet:
			WriteProblem(w, mail.Fail(mail.Invalid, wire.StaleParam+" applies only to reads; changes require a quorum"))
			return
		}
		q.Del(wire.StaleParam)
		r = r.WithContext(context.WithValue(r.Context(), StaleKey{}, stale))
		u := *r.URL
		u.RawQuery, r.URL = q.Encode(), &u
		next.ServeHTTP(w, r)
	})
}

// documentStaleParam adds the parameter that ExtractStaleParam handles to an operation's OpenAPI description.
func documentStaleParam(op *huma.Operation) {
	if f, _ := op.Metadata[FreshnessMeta].(Freshness); f != AllowStale && op.Method == http.MethodGet {
		op.Parameters = append(op.Parameters, &huma.Param{Name: wire.StaleParam, In: "query", Schema: &huma.Schema{Type: huma.TypeBoolean},
			Description: "if true, read this node's local state even if it is out of date; the " + wire.AsOfHeader + " header reports how current it is"})
	}
}

// WaitFresh waits for the replica to catch up, with the timeout that corresponds to freshness.
func WaitFresh(ctx context.Context, replica Replica, freshness Freshness) error {
	timeout := CatchUpTimeout
	if freshness == BestEffort {
		timeout = BestEffortTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return replica.CatchUp(ctx)
}
