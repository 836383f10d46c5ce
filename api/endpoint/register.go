package endpoint

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Handle adds an endpoint to the API. path is relative to the group's. The handler's errors are sent as wire.Problem.
// For methods other than GET, the caller is authorized again just before the handler runs.
func (g Group) Handle[I, O any](method, path, id, summary string, handler func(context.Context, *I) (*O, error)) {
	guarded := func(ctx context.Context, in *I) (out *O, err error) {
		err = callHandler(ctx, method, func() (err error) {
			out, err = handler(ctx, in)
			return err
		})
		return out, err
	}
	addOperation(g.api, g.operation(method, path, id, summary), func(a huma.API, op huma.Operation) { huma.Register(a, op, guarded) })
}

// addOperation completes the description of op and calls register, which a LazyAPI delays until the route is needed.
// It is separate from Handle, because the compiler copies a generic function for each endpoint.
func addOperation(a huma.API, op huma.Operation, register func(huma.API, huma.Operation)) {
	if lazy, ok := a.(*LazyAPI); ok {
		lazy.Operations = append(lazy.Operations, &op)
		lazy.addRoute(op.Method, op.Path, func(a huma.API) { addOperation(a, op, register) })
		return
	}
	documentStaleParam(&op)
	op.BodyReadTimeout = -1 // disables huma's timeout for the whole body; see Streamer.ApplyReadTimeout
	op.Responses = map[string]*huma.Response{"default": {
		Description: "Problem",
		Content:     map[string]*huma.MediaType{"application/problem+json": {Schema: a.OpenAPI().Components.Schemas.Schema(problemType, true, "Problem")}},
	}}
	register(a, op)
}

// callHandler runs the handler of an endpoint as Handle describes.
func callHandler(ctx context.Context, method string, handler func() error) error {
	if method != http.MethodGet {
		if err := reauthorize(ctx); err != nil {
			return &problemError{*ProblemOf(err)}
		}
	}
	if err := handler(); err != nil {
		return &problemError{*ProblemOf(hideStoreDetails(ctx, err))}
	}
	return nil
}

// hideStoreDetails replaces an error of the object store if the caller is a customer or a partner, because it may name the
// provider's servers and buckets.
func hideStoreDetails(ctx context.Context, err error) error {
	if c := CallerOf(ctx); c.Account == "" && c.Partner == "" || !body.IsRemoteError(err) {
		return err
	}
	return mail.Fail(mail.Unavailable, wire.ObjectStoreFailure+"; it is not lost, try again later").
		WithCode(mail.CodeObjectStoreFailure)
}

// problemError adapts a wire.Problem to huma.StatusError.
type problemError struct{ wire.Problem }

var (
	_ huma.StatusError       = (*problemError)(nil)
	_ huma.ContentTypeFilter = (*problemError)(nil)
	_ huma.ErrorDetailer     = (*problemError)(nil)
)

func (e *problemError) Error() string             { return e.Detail }
func (e *problemError) GetStatus() int            { return e.Status }
func (e *problemError) ContentType(string) string { return "application/problem+json" }

// ErrorDetail carries the problem of a huma.Resolver to TransformError.
func (e *problemError) ErrorDetail() *huma.ErrorDetail { return &huma.ErrorDetail{Value: &e.Problem} }

// ProblemOf converts an error to a wire.Problem. Timeouts and cancellations are reported as mail.Unavailable.
func ProblemOf(err error) *wire.Problem {
	kind := mail.KindOf(err)
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		kind = mail.Unavailable
	}
	status := wire.StatusOf(kind)
	p := &wire.Problem{Title: http.StatusText(status), Status: status, Kind: kind.String(), Code: codeOf(kind, err), Detail: err.Error()}
	if fieldErr, ok := errors.AsType[*mail.FieldError](err); ok {
		p.Field, p.Value = fieldErr.Field, fieldErr.Value
	}
	if loginErr, ok := errors.AsType[*wire.LoginError](err); ok {
		p.Tries = &loginErr.Tries
	}
	return p
}

// TransformError converts the errors that huma generates, such as validation errors, to wire.Problem.
func TransformError(_ huma.Context, _ string, v any) (any, error) {
	e, ok := v.(*huma.ErrorModel)
	if !ok {
		return v, nil
	}
	for _, d := range e.Errors {
		if p, ok := d.Value.(*wire.Problem); ok {
			return p, nil
		}
	}
	kind := wire.KindOf(e.Status)
	p := &wire.Problem{Title: e.Title, Status: e.Status, Kind: kind.String(), Code: genericCode(kind), Detail: e.Detail}
	if len(e.Errors) > 0 {
		_, p.Field, _ = strings.Cut(e.Errors[0].Location, ".") // such as "body.quota" or "query.limit"
	}
	if i := slices.IndexFunc(e.Errors, isUnknownField); i >= 0 {
		p.Code = mail.CodeUnknownField
		_, p.Field, _ = strings.Cut(e.Errors[i].Location, ".")
	}
	for _, d := range e.Errors {
		text := d.Message
		if d.Location != "" {
			text = d.Location + ": " + text
		}
		p.Errors = append(p.Errors, text)
	}
	if len(p.Errors) > 0 {
		p.Detail += ": " + strings.Join(p.Errors, "; ")
	}
	if e.Status == http.StatusUnsupportedMediaType { // curl -d sends a form content type by default
		p.Detail += "; send it with the header Content-Type: application/json"
	}
	if e.Status == http.StatusRequestTimeout {
		p.Detail += ": " + readTimeoutAdvice
	}
	return p, nil
}

// WriteProblem writes the response for an error that does not come from an endpoint's handler.
func WriteProblem(w http.ResponseWriter, err error) { SendProblem(w, *ProblemOf(err)) }

// WriteUnauthorized is like WriteProblem, with the status for missing or invalid credentials.
func WriteUnauthorized(w http.ResponseWriter, err error) {
	p := ProblemOf(err)
	p.Title, p.Status = http.StatusText(http.StatusUnauthorized), http.StatusUnauthorized
	w.Header().Set("WWW-Authenticate", `Bearer realm="bsmtpd"`)
	SendProblem(w, *p)
}

// ResponseWriter returns the writer of a request, for middleware that rejects it.
func ResponseWriter(ctx huma.Context) http.ResponseWriter {
	_, w := humago.Unwrap(ctx)
	return w
}

// SendProblem writes p as an application/problem+json response.
func SendProblem(w http.ResponseWriter, p wire.Problem) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(p.Status)
	json.NewEncoder(w).Encode(p)
}

// Invalid wraps err as a mail.Invalid error, for a request that can never succeed.
func Invalid(err error) error { return &mail.Error{Kind: mail.Invalid, Err: err} }
