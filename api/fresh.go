package api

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

// AsOf is told as it is.
type AsOf = wire.AsOf

// Replica says how up to date the rows are that this node answers from. Others may have
// changed what it has not heard of yet.
type Replica interface {
	// CatchUp returns when all that was committed anywhere before the call can be read
	// here. An error, *mail.Error, says what keeps it from that.
	CatchUp(context.Context) error
	// AsOf is what the node has now. It does not wait.
	AsOf() AsOf
}

// Bounds of waiting for the others before a call is answered.
const (
	freshTime  = 3 * time.Second // several elections
	statusTime = time.Second     // the same of a call that is answered anyhow
)

// freshness is what a call needs of the rows before it reads them. Calls that change
// something need it as well: they look before they do.
type freshness int

const (
	upToDate freshness = iota // what was committed before the call, or an error
	ifCan                     // the same if it comes soon, else what there is; see lagOf
	anyRows                   // the call reads no rows, or does not mind
)

const freshMeta = "fresh"

// needs says what a call needs of the rows, if it is not upToDate.
func needs(f freshness, op huma.Operation) huma.Operation {
	op.Metadata[freshMeta] = f
	return op
}

type (
	staleKey struct{} // bool: the caller is content with what this node has
	lagKey   struct{} // error: why the rows may be old, of a call that is answered anyhow
)

// lagOf says why the rows that a call of ifCan reads may be old; nil: they are not.
func lagOf(ctx context.Context) error {
	err, _ := ctx.Value(lagKey{}).(error)
	return err
}

// takeStale takes the parameter of all calls that read from the query, so that none
// has to name it.
func takeStale(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		if !q.Has(wire.StaleParam) {
			next.ServeHTTP(w, r)
			return
		}
		stale, err := strconv.ParseBool(q.Get(wire.StaleParam))
		switch {
		case err != nil:
			writeProblem(w, http.StatusUnprocessableEntity, mail.Invalid, fmt.Sprintf("%s=%q: use true or false", wire.StaleParam, q.Get(wire.StaleParam)))
			return
		case stale && r.Method != http.MethodGet:
			writeProblem(w, http.StatusUnprocessableEntity, mail.Invalid, wire.StaleParam+" applies only to reads; changes require a quorum")
			return
		}
		q.Del(wire.StaleParam)
		r = r.WithContext(context.WithValue(r.Context(), staleKey{}, stale))
		u := *r.URL
		u.RawQuery, r.URL = q.Encode(), &u
		next.ServeHTTP(w, r)
	})
}

// staleDoc tells the OpenAPI document of the parameter that takeStale takes.
func staleDoc(op *huma.Operation) {
	if f, _ := op.Metadata[freshMeta].(freshness); f != anyRows && op.Method == http.MethodGet {
		op.Parameters = append(op.Parameters, &huma.Param{Name: wire.StaleParam, In: "query", Schema: &huma.Schema{Type: huma.TypeBoolean},
			Description: "if true, read this node's local state even if it is out of date; the " + wire.AsOfHeader + " header reports how current it is"})
	}
}

// catchUp lets a call read what was committed before it, and tells how fresh that is.
func (s *Server) catchUp(a huma.API) func(huma.Context, func(huma.Context)) {
	return func(ctx huma.Context, next func(huma.Context)) {
		if s.deps.Replica == nil {
			next(ctx)
			return
		}
		need, _ := ctx.Operation().Metadata[freshMeta].(freshness)
		stale, _ := ctx.Context().Value(staleKey{}).(bool)
		if !stale && need != anyRows {
			err := s.waitFresh(ctx.Context(), need)
			if err != nil && need == upToDate {
				ctx.SetHeader(wire.AsOfHeader, s.deps.Replica.AsOf().String())
				huma.WriteErr(a, ctx, http.StatusServiceUnavailable, s.notFresh(err, ctx.Method()))
				return
			}
			if err != nil {
				ctx = huma.WithValue(ctx, lagKey{}, err)
			}
		}
		ctx.SetHeader(wire.AsOfHeader, s.deps.Replica.AsOf().String())
		next(ctx)
	}
}

func (s *Server) waitFresh(ctx context.Context, need freshness) error {
	limit := freshTime
	if need == ifCan {
		limit = statusTime
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return s.deps.Replica.CatchUp(ctx)
}

// notFresh says why a call is not answered, and what to do.
func (s *Server) notFresh(err error, method string) string {
	if method == http.MethodGet {
		return fmt.Sprintf("node %s cannot confirm that its data is current: %v; use --stale (?%s=true) to read its local copy", s.deps.Name, err, wire.StaleParam)
	}
	return fmt.Sprintf("node %s cannot accept changes at the moment: %v", s.deps.Name, err)
}
