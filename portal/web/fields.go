package web

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// Fields holds the values of a form and its validation error.
type Fields struct {
	Values     url.Values
	Error      string // the complete error message
	ErrorField string // name of the field that caused the error; empty if unknown

	posted bool
}

// Shown returns the value of the hidden field with which a form reports its initial values; see Request.Changed.
func (f Fields) Shown() string {
	if f.posted {
		return f.Value("shown")
	}
	return f.Values.Encode()
}

// Changed reports whether the user has changed a field of a form that includes the template "shown". A handler saves only
// those fields, so that it does not revert what others have changed since the form was shown. A route also counts as
// changed if its password is given.
func (req *Request) Changed(name string) bool {
	shown, _ := url.ParseQuery(req.Form("shown"))
	if !shown.Has(name) || req.Form(name+"-password") != "" {
		return true
	}
	return strings.TrimSpace(shown.Get(name)) != strings.ReplaceAll(req.Form(name), "\r\n", "\n")
}

// IfChanged returns a pointer to value if the user has changed the named field, and otherwise nil.
func IfChanged[T any](req *Request, name string, value T) *T {
	if !req.Changed(name) {
		return nil
	}
	return &value
}

// Value returns the value of the named field.
func (f Fields) Value(name string) string { return f.Values.Get(name) }

// Has reports whether value is among the values of the named field, as for a checkbox or a multiple selection.
func (f Fields) Has(name, value string) bool { return slices.Contains(f.Values[name], value) }

// ErrorFor returns the error message for the named field, or "" if there is none.
func (f Fields) ErrorFor(name string) string {
	if f.ErrorField != name {
		return ""
	}
	return f.Error
}

// NewFields returns the initial values of a form. pairs alternates names and values.
func NewFields(pairs ...string) Fields {
	f := Fields{Values: url.Values{}}
	for i := 0; i+1 < len(pairs); i += 2 {
		f.Values.Add(pairs[i], pairs[i+1])
	}
	return f
}

// PostedFields returns the values of the posted form, for showing it again.
func (req *Request) PostedFields() Fields {
	req.HTTP.ParseForm()
	values := maps.Clone(req.HTTP.PostForm)
	for _, name := range []string{"route", "fallback"} {
		if values.Has(name) {
			values.Set(name, withoutPassword(values.Get(name)))
		}
	}
	return Fields{Values: values, posted: true}
}

// withoutPassword removes a password that was written into a route, as in "smtps://user:password@host".
func withoutPassword(route string) string {
	at := strings.LastIndexByte(route, '@')
	if at < 0 {
		return route
	}
	return routeUser.FindString(route[:at]) + route[at:]
}

// routeUser matches the scheme and the user name at the start of a route.
var routeUser = regexp.MustCompile(`^\s*(?i:[sl]mtps?://)?[^:]*`)

// RenderFormError shows a form again with an error that the user can correct. It returns other errors unchanged.
//
// inputs names the inputs that can show an error, as "FIELD" if the API's field has the same name, and otherwise as
// "INPUT=FIELD". An error in any other field leaves f.ErrorField unchanged.
func (req *Request) RenderFormError(name string, p View, f *Fields, err error, inputs ...string) error {
	switch mail.KindOf(err) {
	case mail.Invalid, mail.Exists, mail.Conflict, mail.NotFound, mail.Limit, mail.OverQuota:
	default:
		return err
	}
	f.Error = err.Error()
	for _, pair := range inputs {
		input, field, _ := strings.Cut(pair, "=")
		if mail.FieldOf(err) == cmp.Or(field, input) {
			f.ErrorField = input
		}
	}
	return req.RenderStatus(name, http.StatusUnprocessableEntity, p)
}

// IsFieldError reports whether err is an API validation error for the given field.
func IsFieldError(err error, field string) bool {
	return mail.KindOf(err) == mail.Invalid && mail.FieldOf(err) == field
}
