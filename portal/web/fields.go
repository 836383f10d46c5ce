package web

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// Fields are what a form has in it, and what is wrong with it.
type Fields struct {
	Values     url.Values
	Error      string // all of it
	ErrorField string // the field that it is about; empty: none that is known
}

// Value is the value of a field.
func (f Fields) Value(name string) string { return f.Values.Get(name) }

// Has reports whether a box is ticked, or one of several values chosen.
func (f Fields) Has(name, value string) bool { return slices.Contains(f.Values[name], value) }

// ErrorFor is what is wrong with a field.
func (f Fields) ErrorFor(name string) string {
	if f.ErrorField != name {
		return ""
	}
	return f.Error
}

// NewFields are the fields of a form that begins with values: name, value, name, value.
func NewFields(pairs ...string) Fields {
	f := Fields{Values: url.Values{}}
	for i := 0; i+1 < len(pairs); i += 2 {
		f.Values.Add(pairs[i], pairs[i+1])
	}
	return f
}

// PostedFields are the fields as somebody has sent them.
func (req *Request) PostedFields() Fields {
	req.HTTP.ParseForm()
	return Fields{Values: req.HTTP.PostForm}
}

// RenderFormError shows a form once more after an error that who filled it in can mend. at are names of fields,
// each with a word by which errors about it are known: one that begins with it, or the first that has it.
func (req *Request) RenderFormError(name string, p View, f *Fields, err error, fieldHints ...string) error {
	switch mail.KindOf(err) {
	case mail.Invalid, mail.Exists, mail.Conflict, mail.NotFound, mail.Limit, mail.OverQuota:
	default:
		return err
	}
	f.Error = err.Error()
	for i := len(fieldHints) - 2; i >= 0; i -= 2 {
		if strings.Contains(strings.ToLower(f.Error), fieldHints[i+1]) {
			f.ErrorField = fieldHints[i]
		}
	}
	if field, _, ok := strings.Cut(f.Error, ":"); ok {
		if i := slices.Index(fieldHints, field); i >= 0 && i%2 == 0 {
			f.ErrorField = field
		}
	}
	return req.RenderStatus(name, http.StatusUnprocessableEntity, p)
}

// IsFieldError reports an error of the API about a field.
func IsFieldError(err error, field string) bool {
	return mail.KindOf(err) == mail.Invalid && strings.Contains(err.Error(), field+": ")
}
