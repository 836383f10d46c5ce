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

// Replica says how up to date the rows are that this node answers from. Others may have
// changed what it has not heard of yet.
type Replica interface {
	// CatchUp returns when all that was committed anywhere before the call can be read
	// here. An error, *mail.Error, says what keeps it from that.
	CatchUp(context.Context) error
	// AsOf is what the node has now. It does not wait.
	AsOf() wire.AsOf
}

// Bounds of waiting for the others before a call is answered.
const (
	CatchUpTimeout    = 3 * time.Second // several elections
	BestEffortTimeout = time.Second     // the same of a call that is answered anyhow
)

// Freshness is what a call needs of the rows before it reads them. Calls that change
// something need it as well: they look before they do.
type Freshness int

const (
	UpToDate   Freshness = iota // what was committed before the call, or an error
	BestEffort                  // the same if it comes soon, else what there is; see LagError
	AllowStale                  // the call reads no rows, or does not mind
)

const FreshnessMeta = "fresh"

// WithFreshness says what a call needs of the rows, if it is not UpToDate.
func WithFreshness(f Freshness, op huma.Operation) huma.Operation {
	op.Metadata[FreshnessMeta] = f
	return op
}

type (
	StaleKey struct{} // bool: the caller is content with what this node has
	LagKey   struct{} // error: why the rows may be old, of a call that is answered anyhow
)

// LagError says why the rows that a call of BestEffort reads may be old; nil: they are not.
func LagError(ctx context.Context) error {
	err, _ := ctx.Value(LagKey{}).(error)
	return err
}

// ExtractStaleParam takes the parameter of all calls that read from the query, so that none
// has to name it.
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
			WriteProblem(w, http.StatusUnprocessableEntity, mail.Invalid, fmt.Sprintf("%s=%q: use true or false", wire.StaleParam, q.Get(wire.StaleParam)))
			return
		case stale && r.Method != http.MethodGet:
			WriteProblem(w, http.StatusUnprocessableEntity, mail.Invalid, wire.StaleParam+" applies only to reads; changes require a quorum")
			return
		}
		q.Del(wire.StaleParam)
		r = r.WithContext(context.WithValue(r.Context(), StaleKey{}, stale))
		u := *r.URL
		u.RawQuery, r.URL = q.Encode(), &u
		next.ServeHTTP(w, r)
	})
}

// documentStaleParam tells the OpenAPI document of the parameter that ExtractStaleParam takes.
func documentStaleParam(op *huma.Operation) {
	if f, _ := op.Metadata[FreshnessMeta].(Freshness); f != AllowStale && op.Method == http.MethodGet {
		op.Parameters = append(op.Parameters, &huma.Param{Name: wire.StaleParam, In: "query", Schema: &huma.Schema{Type: huma.TypeBoolean},
			Description: "if true, read this node's local state even if it is out of date; the " + wire.AsOfHeader + " header reports how current it is"})
	}
}

func WaitFresh(ctx context.Context, replica Replica, freshness Freshness) error {
	timeout := CatchUpTimeout
	if freshness == BestEffort {
		timeout = BestEffortTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return replica.CatchUp(ctx)
}
