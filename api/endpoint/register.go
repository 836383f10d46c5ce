package endpoint

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

const ScopeMeta = "scope"

// Operation returns the description of an endpoint that requires the given scope. path is relative to wire.Prefix.
func Operation(method, path, tag, id, summary string, scope Scope) huma.Operation {
	return huma.Operation{
		OperationID: id, Method: method, Path: wire.Prefix + path, Summary: summary, Tags: []string{tag},
		Metadata: map[string]any{ScopeMeta: scope},
		Security: []map[string][]string{{"bearer": {string(scope)}}},
	}
}

// Register adds an endpoint to the API. The handler's errors are sent as wire.Problem. For methods other than GET,
// the caller is authorized again just before the handler runs.
func Register[I, O any](a huma.API, op huma.Operation, handler func(context.Context, *I) (*O, error)) {
	method := op.Method
	guarded := func(ctx context.Context, in *I) (out *O, err error) {
		err = callHandler(ctx, method, func() (err error) {
			out, err = handler(ctx, in)
			return err
		})
		return out, err
	}
	addOperation(a, op, func(a huma.API, op huma.Operation) { huma.Register(a, op, guarded) })
}

// addOperation completes the description of op and calls register, which a LazyAPI delays until the route is needed.
// It is separate from Register, because the compiler copies a generic function for each endpoint.
func addOperation(a huma.API, op huma.Operation, register func(huma.API, huma.Operation)) {
	if lazy, ok := a.(*LazyAPI); ok {
		lazy.addRoute(op.Method, op.Path, func(a huma.API) { addOperation(a, op, register) })
		return
	}
	documentStaleParam(&op)
	op.Responses = map[string]*huma.Response{"default": {
		Description: "Problem",
		Content:     map[string]*huma.MediaType{"application/problem+json": {Schema: a.OpenAPI().Components.Schemas.Schema(problemType, true, "Problem")}},
	}}
	register(a, op)
}

// callHandler runs the handler of an endpoint as Register describes.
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
	return mail.Fail(mail.Unavailable, wire.ObjectStoreFailure+"; it is not lost, try again later")
}

// problemError adapts a wire.Problem to huma.StatusError.
type problemError struct{ wire.Problem }

var (
	_ huma.StatusError       = (*problemError)(nil)
	_ huma.ContentTypeFilter = (*problemError)(nil)
)

func (e *problemError) Error() string             { return e.Detail }
func (e *problemError) GetStatus() int            { return e.Status }
func (e *problemError) ContentType(string) string { return "application/problem+json" }

// ProblemOf converts an error to a wire.Problem. Timeouts and cancellations are reported as mail.Unavailable.
func ProblemOf(err error) *wire.Problem {
	kind := mail.KindOf(err)
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		kind = mail.Unavailable
	}
	status := wire.StatusOf(kind)
	p := &wire.Problem{Title: http.StatusText(status), Status: status, Kind: kind.String(), Code: mail.CodeOf(err), Detail: err.Error()}
	var loginErr *wire.LoginError
	if errors.As(err, &loginErr) {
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
	p := &wire.Problem{Title: e.Title, Status: e.Status, Kind: wire.KindOf(e.Status).String(), Detail: e.Detail}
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
	return p, nil
}

// WriteProblem builds and writes an error response, for handlers that run outside huma.
func WriteProblem(w http.ResponseWriter, status int, kind mail.Kind, detail string) {
	SendProblem(w, wire.Problem{Title: http.StatusText(status), Status: status, Kind: kind.String(), Detail: detail})
}

// SendProblem writes p as an application/problem+json response.
func SendProblem(w http.ResponseWriter, p wire.Problem) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(p.Status)
	json.NewEncoder(w).Encode(p)
}

// Invalid wraps err as a mail.Invalid error, for a request that can never succeed.
func Invalid(err error) error { return &mail.Error{Kind: mail.Invalid, Err: err} }
